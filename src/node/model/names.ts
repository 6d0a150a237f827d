// The names and bounds that an operator may use. The configuration file and the API share these rules.

/** The longest time to live: 3,650 days, in milliseconds. */
export {
  besideValue,
  maxBodyBytes,
  maxKeyBytes,
  maxTtlMs as maxTtl,
  maxValueBytes,
} from '../../store/model/bounds.ts'
export {
  holderPattern,
  isHolder,
  isName,
  isTitle,
  maxNameLength,
  namePattern,
  titlePattern,
} from '../../store/model/names.ts'
