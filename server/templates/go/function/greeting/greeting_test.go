package greeting

import "testing"

func TestGreetsByName(t *testing.T) {
	for name, expected := range map[string]string{"Ada": "Hello, Ada!", "  ": "Hello, stranger!"} {
		if greeting := Greet(name); greeting != expected {
			t.Errorf("Greet(%q) = %q, expected %q", name, greeting, expected)
		}
	}
}
