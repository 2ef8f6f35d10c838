package console

import (
	"crypto/sha256"
	"net/http"
	"sync"
	"time"
)

// submissions makes a form take effect once, however often the browser sends it.
//
// On a double click, a browser abandons its first request and shows the answer to the second request. That request
// finds the change already made, so it must answer with the result of the first.
//
// Each rendered form has a random field "submission". Requests are the same if all their fields are equal, so a user
// can still correct a form and send it again. A result is kept only until its page has been shown. After that, and in
// another process, the request finds that the state has changed.
type submissions struct {
	mu      sync.Mutex
	results map[submissionID]func() (next string, err error)
	pages   map[submissionID]string // the URL that reports each successful submission
}

// submissionID is the hash of a request's path and fields.
type submissionID [sha256.Size]byte

// resultLifetime is how long the result of a successful submission is kept if its page is not shown.
const resultLifetime = time.Minute

// runOnce calls run, unless the same request is running or has just succeeded. It then returns that request's result.
// The request's form must have been parsed.
func (s *submissions) runOnce(r *http.Request, run func() (next string, err error)) (string, error) {
	if r.PostFormValue("submission") == "" { // the request is not from a page
		return run()
	}

	id := submissionID(sha256.Sum256([]byte(r.URL.Path + "?" + r.PostForm.Encode())))

	result := s.register(id, func() (string, error) {
		next, err := run()
		if err != nil {
			s.forget(id) // the user may try again
		} else {
			s.keepUntilShown(id, next)
		}

		return next, err
	})

	return result()
}

// register returns the function that yields a submission's result. Only the first run for an id is ever called.
func (s *submissions) register(id submissionID, run func() (string, error)) func() (string, error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.results[id] == nil {
		s.results[id] = sync.OnceValues(run)
	}

	return s.results[id]
}

func (s *submissions) keepUntilShown(id submissionID, page string) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.pages[id] = page

	time.AfterFunc(resultLifetime, func() { s.forget(id) })
}

// forgetShown forgets the results that the page with this relative URL reports.
func (s *submissions) forgetShown(page string) {
	s.mu.Lock()
	defer s.mu.Unlock()

	for id, next := range s.pages {
		if next == page {
			delete(s.results, id)
		}
	}
}

func (s *submissions) forget(id submissionID) {
	s.mu.Lock()
	defer s.mu.Unlock()

	delete(s.results, id)
	delete(s.pages, id)
}
