export default {
  // Packages are bundled. Interfaces, such as "shop:catalog/catalog@0.1.0", are connected when the component runs.
  external: [/^[a-z0-9-]+:[a-z0-9-]+\/[a-z0-9-]+(@|$)/],
  transform: {
    // Without a target, each BigInt literal, such as `1n`, causes a warning.
    target: "es2022",
    // Selects the `console` of `src/console.js`. That of jco would add an import that Cleave does not have.
    define: { console: "globalThis.console" },
  },
};
