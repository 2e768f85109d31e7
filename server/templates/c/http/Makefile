# Builds build/module.wasm, which `cleave dev` completes to a component.
#
# Debian's packages are used by default. With the WASI SDK: make WASI_SDK=/opt/wasi-sdk

ifdef WASI_SDK
WASM_CC = $(WASI_SDK)/bin/clang --target=wasm32-wasip1
else
WASM_CC = clang --target=wasm32-wasi --sysroot=/usr
endif
CFLAGS = -std=gnu11 -Os -Wall -Wextra

# The section `cleave:reuse` lets Cleave use an instance for one request after the other. So keep no data of a user in a
# global variable.
build/module.wasm: src/component.c src/service.c src/service.h build/handler.c
	$(WASM_CC) $(CFLAGS) -mexec-model=reactor -Ibuild -Isrc -o $@ \
		src/component.c src/service.c build/handler.c build/handler_component_type.o
	printf '\000\015\014cleave:reuse' >> $@

build/handler.c: $(shell find wit -name '*.wit')
	mkdir -p build
	wit-bindgen c wit --world handler --out-dir build

# The business code needs no WebAssembly, so its tests run natively.
.PHONY: test
test:
	mkdir -p build
	$(CC) $(CFLAGS) -Isrc -o build/test test/service_test.c src/service.c
	build/test
