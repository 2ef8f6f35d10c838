//go:build linux

package s3test

import (
	"context"
	"errors"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"strings"
	"sync/atomic"
	"testing"
)

// proxy stands in front of the server and does to requests what its fault says.
type proxy struct {
	url   string
	fault atomic.Pointer[fault]
}

// fault is what happens to the requests that it is for, until another one is set.
type fault struct {
	hits func(r *http.Request) bool
	does func(w http.ResponseWriter, r *http.Request, forward http.Handler)
	seen atomic.Int64
}

func newProxy(t *testing.T, s *server) *proxy {
	t.Helper()

	transport := &http.Transport{
		DialContext:       func(ctx context.Context, _, _ string) (net.Conn, error) { return s.dial(ctx) },
		DisableKeepAlives: true, // the server is killed now and then
	}
	forward := &httputil.ReverseProxy{
		Rewrite: func(r *httputil.ProxyRequest) {
			r.Out.URL.Scheme, r.Out.URL.Host = "http", r.In.Host // what was signed
		},
		Transport:    transport,
		ErrorHandler: func(http.ResponseWriter, *http.Request, error) { panic(http.ErrAbortHandler) },
	}

	p := &proxy{}
	p.heal()

	front := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if f := p.fault.Load(); f.hits(r) {
			f.seen.Add(1)
			f.does(w, r, forward)
		} else {
			forward.ServeHTTP(w, r)
		}
	}))
	p.url = front.URL

	t.Cleanup(func() {
		front.CloseClientConnections()
		front.Close()
		transport.CloseIdleConnections()
	})

	return p
}

func (p *proxy) breakWith(f *fault) { p.fault.Store(f) }

func (p *proxy) heal() { p.breakWith(&fault{hits: func(*http.Request) bool { return false }}) }

func uploads(r *http.Request) bool { return r.Method == http.MethodPut && r.ContentLength != 0 }

func downloads(r *http.Request) bool {
	return r.Method == http.MethodGet && !r.URL.Query().Has("list-type") && !r.URL.Query().Has("location")
}

func secondParts(r *http.Request) bool { return r.URL.Query().Get("partNumber") == "2" }

func completions(r *http.Request) bool {
	return r.Method == http.MethodPost && r.URL.Query().Has("uploadId")
}

// summed are requests with a checksum that Amazon's client has added, or that ask for one.
func summed(r *http.Request) bool {
	for name := range r.Header {
		if strings.HasPrefix(name, "X-Amz-Checksum-") || name == "X-Amz-Sdk-Checksum-Algorithm" || name == "X-Amz-Trailer" {
			return true
		}
	}

	return strings.HasPrefix(r.Header.Get("X-Amz-Content-Sha256"), "STREAMING")
}

func refuses(w http.ResponseWriter, _ *http.Request, _ http.Handler) {
	http.Error(w, "unsupported header", http.StatusBadRequest)
}

func fails(w http.ResponseWriter, _ *http.Request, _ http.Handler) {
	http.Error(w, "out of order", http.StatusServiceUnavailable)
}

func hangs(_ http.ResponseWriter, r *http.Request, _ http.Handler) {
	_, _ = io.Copy(io.Discard, r.Body)
	<-r.Context().Done()
}

// dies cuts the connections on both sides in the middle of a body.
func dies(w http.ResponseWriter, r *http.Request, forward http.Handler) {
	r.Body = &cutOff{ReadCloser: r.Body, left: r.ContentLength / 2}
	forward.ServeHTTP(w, r)
}

// losesTheAnswer has the server do it, and cuts the connection to the client.
func losesTheAnswer(_ http.ResponseWriter, r *http.Request, forward http.Handler) {
	forward.ServeHTTP(httptest.NewRecorder(), r)
	panic(http.ErrAbortHandler)
}

// breaksOff answers with half of a body.
func breaksOff(w http.ResponseWriter, r *http.Request, forward http.Handler) {
	whole := httptest.NewRecorder()
	forward.ServeHTTP(whole, r)

	maps.Copy(w.Header(), whole.Header())
	w.WriteHeader(whole.Code)
	_, _ = w.Write(whole.Body.Bytes()[:whole.Body.Len()/2])
	_ = http.NewResponseController(w).Flush()
	panic(http.ErrAbortHandler)
}

var errCut = errors.New("cut off")

type cutOff struct {
	io.ReadCloser
	left int64
}

func (c *cutOff) Read(b []byte) (int, error) {
	if c.left <= 0 {
		return 0, errCut
	}

	n, err := c.ReadCloser.Read(b[:min(int64(len(b)), c.left)])
	c.left -= int64(n)

	return n, err
}
