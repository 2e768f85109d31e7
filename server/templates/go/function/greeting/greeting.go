// Package greeting has the business code.
package greeting

import "strings"

// Greet returns a greeting. An empty name gives a greeting for a stranger.
func Greet(name string) string {
	name = strings.TrimSpace(name)
	if name == "" {
		name = "stranger"
	}
	return "Hello, " + name + "!"
}
