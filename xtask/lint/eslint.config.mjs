import js from "@eslint/js";
import globals from "globals";

export default [
  { ignores: ["**/.venv/"] },
  js.configs.recommended,
  // A component has the globals of a service worker, and none of Node.js.
  { files: ["**/src/**"], languageOptions: { globals: globals.serviceworker } },
  { files: ["**/test/**"], languageOptions: { globals: globals.nodeBuiltin } },
];
