// Package wasihttp serves an http.Handler over `wasi:http`. Bodies are streamed in both directions.
package wasihttp

import (
	"errors"
	"io"
	"net/http"

	types "example.com/{{name}}/bindings/wasi_http_types"
	streams "example.com/{{name}}/bindings/wasi_io_streams"
	witRuntime "go.bytecodealliance.org/pkg/wit/runtime"
	wit "go.bytecodealliance.org/pkg/wit/types"
)

var methods = map[uint8]string{
	types.MethodGet:     http.MethodGet,
	types.MethodHead:    http.MethodHead,
	types.MethodPost:    http.MethodPost,
	types.MethodPut:     http.MethodPut,
	types.MethodDelete:  http.MethodDelete,
	types.MethodConnect: http.MethodConnect,
	types.MethodOptions: http.MethodOptions,
	types.MethodTrace:   http.MethodTrace,
	types.MethodPatch:   http.MethodPatch,
}

// Serve passes a request to the handler and writes its response.
func Serve(handler http.Handler, incoming *types.IncomingRequest, out *types.ResponseOutparam) {
	// The bindings pin what the host returns, and would never release it.
	defer witRuntime.Unpin()

	body := &requestBody{request: incoming}
	defer body.Close()
	writer := &responseWriter{out: out, header: http.Header{}}
	request, err := newRequest(incoming, body)
	if err != nil {
		http.Error(writer, "the request is invalid", http.StatusBadRequest)
	} else {
		handler.ServeHTTP(writer, request)
	}
	writer.finish()
}

func newRequest(incoming *types.IncomingRequest, body io.ReadCloser) (*http.Request, error) {
	method := incoming.Method()
	name, known := methods[method.Tag()]
	if !known {
		name = method.Other()
	}
	target := incoming.PathWithQuery().SomeOr("/")
	request, err := http.NewRequest(name, target, body)
	if err != nil {
		return nil, err
	}
	request.RequestURI = target
	request.Host = incoming.Authority().SomeOr("localhost")
	headers := incoming.Headers()
	defer headers.Drop()
	for _, entry := range headers.Entries() {
		request.Header.Add(entry.F0, string(entry.F1))
	}
	return request, nil
}

// requestBody opens the body when it is read first.
type requestBody struct {
	request *types.IncomingRequest
	body    *types.IncomingBody
	stream  *streams.InputStream
}

func (b *requestBody) Read(buffer []byte) (int, error) {
	if len(buffer) == 0 {
		return 0, nil
	}
	if b.stream == nil {
		body := b.request.Consume()
		if body.IsErr() {
			return 0, io.EOF
		}
		b.body = body.Ok()
		b.stream = b.body.Stream().Ok()
	}
	data := b.stream.BlockingRead(uint64(len(buffer)))
	witRuntime.Unpin()
	if data.IsOk() {
		return copy(buffer, data.Ok()), nil
	}
	if failure := data.Err(); failure.Tag() == streams.StreamErrorClosed {
		return 0, io.EOF
	}
	return 0, io.ErrUnexpectedEOF
}

// Close releases the stream before the body to which it belongs.
func (b *requestBody) Close() error {
	if b.stream != nil {
		b.stream.Drop()
		b.body.Drop()
	}
	return nil
}

var errClientDisconnected = errors.New("the client has disconnected")

// responseWriter sends the status and the headers with the first part of the body.
type responseWriter struct {
	out    *types.ResponseOutparam
	header http.Header
	body   *types.OutgoingBody
	stream *streams.OutputStream
}

func (w *responseWriter) Header() http.Header { return w.header }

func (w *responseWriter) WriteHeader(status int) {
	if w.stream != nil || status < http.StatusOK {
		return
	}
	fields := types.MakeFields()
	for name, values := range w.header {
		for _, value := range values {
			fields.Append(name, []byte(value))
		}
	}
	response := types.MakeOutgoingResponse(fields)
	response.SetStatusCode(uint16(status))
	w.body = response.Body().Ok()
	w.stream = w.body.Write().Ok()
	types.ResponseOutparamSet(w.out, wit.Ok[*types.OutgoingResponse, types.ErrorCode](response))
}

// Write writes as many bytes as the host accepts, and waits when it accepts none.
func (w *responseWriter) Write(data []byte) (int, error) {
	w.WriteHeader(http.StatusOK)
	written := 0
	for written < len(data) {
		room := w.stream.CheckWrite()
		if room.IsErr() {
			return written, errClientDisconnected
		}
		if room.Ok() == 0 {
			writable := w.stream.Subscribe()
			writable.Block()
			writable.Drop()
			continue
		}
		end := written + int(min(room.Ok(), uint64(len(data)-written)))
		if w.stream.Write(data[written:end]).IsErr() {
			return written, errClientDisconnected
		}
		written = end
	}
	return written, nil
}

// finish ends the body. Without this, the client sees an incomplete response.
func (w *responseWriter) finish() {
	w.WriteHeader(http.StatusOK)
	w.stream.BlockingFlush()
	w.stream.Drop()
	types.OutgoingBodyFinish(w.body, wit.None[*types.Fields]())
}
