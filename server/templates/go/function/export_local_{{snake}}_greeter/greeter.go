// Package export_local_{{snake}}_greeter implements the interface `greeter` in `wit/world.wit`.
package export_local_{{snake}}_greeter

import (
	witTypes "go.bytecodealliance.org/pkg/wit/types"

	greeter "example.com/{{name}}/bindings/local_{{snake}}_greeter"
	"example.com/{{name}}/greeting"
)

// Greet is the function `greet`.
func Greet(name string) witTypes.Result[string, greeter.Fault] {
	return witTypes.Ok[string, greeter.Fault](greeting.Greet(name))
}
