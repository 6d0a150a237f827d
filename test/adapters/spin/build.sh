#!/usr/bin/env bash
# Rebuilds component.data: the component that test/adapters/spin.slow.test.ts runs, compiled to JavaScript by jco.
# Needs Rust with the target wasm32-unknown-unknown, and the registry for jco.
set -euo pipefail
cd "$(dirname "$0")"
out=$(mktemp -d)
trap 'rm -r "$out"' EXIT

cp -r component "$out"
(cd "$out/component" && cargo build --release --target wasm32-unknown-unknown)
jco() { npx --yes @bytecodealliance/jco@1.42.0 "$@"; }
jco new "$out/component/target/wasm32-unknown-unknown/release/component.wasm" -o "$out/component.wasm"

# The calls that wait for the store. The calls of spin:key-value@3.0.0 are already asynchronous.
spin=fermyon:spin/key-value@2.0.0 draft=0.2.0-draft2
calls=("$spin#[static]store.open")
for name in get set delete exists get-keys; do calls+=("$spin#[method]store.$name"); done
calls+=("wasi:keyvalue/store@$draft#open")
for name in get set delete exists list-keys; do calls+=("wasi:keyvalue/store@$draft#[method]bucket.$name"); done
for name in get-many set-many delete-many; do calls+=("wasi:keyvalue/batch@$draft#$name"); done
for name in '[static]cas.new' '[method]cas.current' increment swap; do calls+=("wasi:keyvalue/atomics@$draft#$name"); done
jco transpile "$out/component.wasm" -o "$out/js" --name component --minify --no-typescript --instantiation async \
  --async-mode jspi --async-imports "${calls[@]}" --async-exports count spin2 wasi
rm -r "$out"/js/{interfaces,component.d.ts}

node --input-type=module -e "
  import { writeFile } from 'node:fs/promises'
  import { packDirectory } from '../../compatibility/packed-directory.ts'
  await writeFile('component.data', await packDirectory('$out/js', []))
"
