// The component: one function for each function that `wit/world.wit` exports. build/handler.h declares them.
#include "greeting.h"
#include "handler.h"

// Returns true with the value in `ret`, or false with the error in `err`.
bool exports_local_{{snake}}_greeter_greet(handler_string_t *name, handler_string_t *ret,
    exports_local_{{snake}}_greeter_fault_t *err) {
  (void)err;
  char *text = greet((const char *)name->ptr, name->len);
  handler_string_free(name);
  // The bindings free the text after it was returned.
  handler_string_set(ret, text);
  return true;
}
