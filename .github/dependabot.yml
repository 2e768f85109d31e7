# Proposes updates of dependencies. Compatible ones come together, so that CI runs once for them.
version: 2
updates:
  - package-ecosystem: cargo
    directory: /
    schedule:
      interval: weekly
    groups:
      # These must have the same version.
      wasmtime:
        patterns: ["wasmtime*"]
      wasm-tools:
        patterns: ["wasm-encoder", "wasmparser", "wat", "wit-component", "wit-parser"]
      compatible:
        update-types: [minor, patch]
  - package-ecosystem: github-actions
    directory: /
    schedule:
      interval: monthly
    groups:
      actions:
        patterns: ["*"]
