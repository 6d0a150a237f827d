// Makes `new Date(logTime)` a type error. A `LogTime` is a number, so the constructor would otherwise take it.
// The build emits no declaration file, so applications never see this overload.

import type { IsLogTime } from './times.ts'

declare global {
  interface DateConstructor {
    new <Time extends number>(
      time: Time,
    ): IsLogTime<Time> extends true ? 'a log time is no date: convert it with wallTimeOf' : Date
  }
}
