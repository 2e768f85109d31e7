# Builds build/module.wasm, which `cleave dev` completes to a component.

MODULE = example.com/{{name}}

# The section `cleave:reuse` lets Cleave use an instance for one request after the other. So keep no data of a user in a
# global variable.
build/module.wasm: bindings $(shell find . -name '*.go' -not -path './bindings/*')
	mkdir -p build
	GOOS=wasip1 GOARCH=wasm go build -buildmode=c-shared -ldflags='-checklinkname=0 -s -w' -o $@ .
	printf '\000\015\014cleave:reuse' >> $@

# `wit-bindgen` prints the version of the Go module that the bindings need. If it cannot be
# downloaded, the next build tries again.
bindings: $(shell find wit -name '*.wit')
	rm -rf bindings
	go get "$$(wit-bindgen go wit --world handler --out-dir bindings --pkg-name $(MODULE)/bindings \
		--export-pkg-name $(MODULE) --print-remote-pkg-version | tr ' ' '@')" || { rm -rf bindings; exit 1; }

# The business code needs no WebAssembly, so its tests run natively.
.PHONY: test
test:
	go test ./{{go_package}}
