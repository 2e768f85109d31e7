// The component: converts between `wasi:http` and the functions of service.h. build/handler.h declares the interface.
#include "handler.h"
#include "service.h"

#include <stdlib.h>
#include <string.h>

// The maximum of `blocking-write-and-flush`.
#define WRITE_BYTES_MAX 4096

// Returns the path without its query.
static char *path_of(wasi_http_types_borrow_incoming_request_t request) {
  handler_string_t path;
  if (!wasi_http_types_method_incoming_request_path_with_query(request, &path)) {
    return strdup("/");
  }
  char *text = strndup((const char *)path.ptr, path.len);
  handler_string_free(&path);
  text[strcspn(text, "?")] = '\0';
  return text;
}

static bool is_get(wasi_http_types_borrow_incoming_request_t request) {
  wasi_http_types_method_t method;
  wasi_http_types_method_incoming_request_method(request, &method);
  bool result = method.tag == WASI_HTTP_TYPES_METHOD_GET || method.tag == WASI_HTTP_TYPES_METHOD_HEAD;
  wasi_http_types_method_free(&method);
  return result;
}

static wasi_http_types_own_fields_t plain_text(void) {
  wasi_http_types_own_fields_t headers = wasi_http_types_constructor_fields();
  wasi_http_types_field_name_t name = {(uint8_t *)"content-type", strlen("content-type")};
  wasi_http_types_field_value_t value = {(uint8_t *)"text/plain; charset=utf-8", strlen("text/plain; charset=utf-8")};
  wasi_http_types_header_error_t error;
  wasi_http_types_method_fields_append(wasi_http_types_borrow_fields(headers), &name, &value, &error);
  return headers;
}

// Writes the body in pieces. An error means that the client has gone.
static void write_body(wasi_http_types_own_outgoing_body_t body, const char *text) {
  wasi_http_types_own_output_stream_t stream;
  if (!wasi_http_types_method_outgoing_body_write(wasi_http_types_borrow_outgoing_body(body), &stream)) {
    abort();
  }
  size_t left = strlen(text);
  bool is_open = true;
  while (left > 0 && is_open) {
    handler_list_u8_t bytes = {(uint8_t *)text, left < WRITE_BYTES_MAX ? left : WRITE_BYTES_MAX};
    wasi_io_streams_stream_error_t error;
    is_open = wasi_io_streams_method_output_stream_blocking_write_and_flush(
        wasi_io_streams_borrow_output_stream(stream), &bytes, &error);
    if (!is_open) {
      wasi_io_streams_stream_error_free(&error);
    }
    text += bytes.len;
    left -= bytes.len;
  }
  wasi_io_streams_output_stream_drop_own(stream);
  wasi_http_types_error_code_t error;
  if (!wasi_http_types_static_outgoing_body_finish(body, NULL, &error)) {
    wasi_http_types_error_code_free(&error);
  }
}

void exports_wasi_http_incoming_handler_handle(exports_wasi_http_incoming_handler_own_incoming_request_t request,
                                               exports_wasi_http_incoming_handler_own_response_outparam_t out) {
  char *path = path_of(wasi_http_types_borrow_incoming_request(request));
  struct response response = respond(is_get(wasi_http_types_borrow_incoming_request(request)), path);
  free(path);
  wasi_http_types_incoming_request_drop_own(request);

  wasi_http_types_own_outgoing_response_t outgoing = wasi_http_types_constructor_outgoing_response(plain_text());
  wasi_http_types_borrow_outgoing_response_t borrowed = wasi_http_types_borrow_outgoing_response(outgoing);
  wasi_http_types_own_outgoing_body_t body;
  if (!wasi_http_types_method_outgoing_response_set_status_code(borrowed, response.status) ||
      !wasi_http_types_method_outgoing_response_body(borrowed, &body)) {
    abort();
  }
  // The host reads the body only after it has the response.
  wasi_http_types_result_own_outgoing_response_error_code_t result = {.is_err = false, .val.ok = outgoing};
  wasi_http_types_static_response_outparam_set(out, &result);
  write_body(body, response.text);
}
