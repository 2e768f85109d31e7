//go:build wasm

// The host allocates arguments and results in this program, which may not call the host meanwhile. The garbage
// collector would, and the call would trap. These exports take precedence over `cabi_realloc`, and let the collector wait.

package main

import (
	"unsafe"

	_ "go.bytecodealliance.org/pkg/wit/runtime"
)

//go:linkname procPin runtime.procPin
func procPin() int

//go:linkname procUnpin runtime.procUnpin
func procUnpin()

//go:linkname cabiRealloc go.bytecodealliance.org/pkg/wit/runtime.cabiRealloc
func cabiRealloc(old unsafe.Pointer, oldSize, align, size uintptr) unsafe.Pointer

//go:wasmexport cabi_export_realloc
func reallocArgument(old unsafe.Pointer, oldSize, align, size uintptr) unsafe.Pointer {
	procPin()
	pointer := cabiRealloc(old, oldSize, align, size)
	procUnpin()
	return pointer
}

//go:wasmexport cabi_import_realloc
func reallocResult(old unsafe.Pointer, oldSize, align, size uintptr) unsafe.Pointer {
	return reallocArgument(old, oldSize, align, size)
}
