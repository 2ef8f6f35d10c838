package main

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"time"
)

// statusError is an answer that tells of no success.
type statusError struct {
	status     int
	text       string
	retryAfter time.Duration
}

func (e *statusError) Error() string { return fmt.Sprintf("status %d: %s", e.status, e.text) }

// call posts an order to the provider and returns the answer.
func (c *cashier) call(ctx context.Context, path, key string, body []byte) ([]byte, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, c.provider+path, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}

	if c.keys {
		request.Header.Set(keyHeader, key)
	}

	response, err := c.client.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()

	answer, err := io.ReadAll(response.Body)
	if err != nil {
		return nil, err
	}

	if response.StatusCode/100 != 2 {
		seconds, _ := strconv.Atoi(response.Header.Get("Retry-After")) // 0 without the header

		return nil, &statusError{response.StatusCode, string(answer), time.Duration(seconds) * time.Second}
	}

	return answer, nil
}
