// Writes the types of a WIT world into folders, as `jco guest-types` does. All of jco is much larger than this library.
import { mkdirSync, realpathSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";

import { generateGuestTypes } from "@bytecodealliance/jco-transpile";

const [wit, ...folders] = process.argv.slice(2);
// The generator runs in a sandbox that follows no links.
const files = await generateGuestTypes(realpathSync(wit), { worldName: "handler" });

for (const [name, bytes] of Object.entries(files)) {
  // `cleave new` gives these projects the version of WASI that their JavaScript engine has.
  const text = new TextDecoder().decode(bytes).replaceAll(/(wasi:[a-z/-]+@0\.2)\.\d+/g, "$1.10");
  for (const folder of folders) {
    const path = join(folder, name);
    mkdirSync(dirname(path), { recursive: true });
    writeFileSync(path, text);
  }
}
