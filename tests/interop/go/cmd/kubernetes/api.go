package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"
)

// api is a minimal client of the Kubernetes API. client-go would take minutes to compile.
type api struct {
	client     *http.Client
	url, token string
}

// object has the fields of objects and lists that the checks read.
type object struct {
	Metadata struct {
		Name               string
		ResourceVersion    string
		Continue           string
		RemainingItemCount int
	}
	Data  map[string]string
	Items []object
	// Message and Code are set in a Status object, which describes an error.
	Message string
	Code    int
}

type event struct {
	Type   string
	Object object
}

// statusError is a response with a status other than 2xx.
type statusError struct {
	code int
	text string
}

func (e *statusError) Error() string { return e.text }

// expectStatus returns nil if err is a response with the given status code.
func expectStatus(code int, err error) error {
	if status, ok := errors.AsType[*statusError](err); ok && status.code == code {
		return nil
	}
	return fmt.Errorf("expected status %d, got error %v", code, err)
}

func (a *api) open(ctx context.Context, method, path, body string) (io.ReadCloser, error) {
	request, err := http.NewRequestWithContext(ctx, method, a.url+path, strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	request.Header.Set("Authorization", "Bearer "+a.token)
	request.Header.Set("Content-Type", "application/json")
	if method == http.MethodPatch {
		request.Header.Set("Content-Type", "application/merge-patch+json")
	}
	response, err := a.client.Do(request)
	if err != nil {
		return nil, err
	}
	if response.StatusCode/100 != 2 {
		defer response.Body.Close()
		text, _ := io.ReadAll(response.Body)
		// The body is a Status object, except on paths such as /readyz.
		status := object{Message: string(text)}
		_ = json.Unmarshal(text, &status)
		return nil, &statusError{response.StatusCode,
			fmt.Sprintf("%s %s: %s: %s", method, path, response.Status, status.Message)}
	}
	return response.Body, nil
}

// do sends a request and decodes the response into result, unless result is nil.
func (a *api) do(method, path, body string, result any) error {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	response, err := a.open(ctx, method, path, body)
	if err != nil {
		return err
	}
	defer response.Close()
	text, err := io.ReadAll(response)
	if err != nil || result == nil {
		return err
	}
	return json.Unmarshal(text, result)
}

func (a *api) get(path string, result any) error { return a.do("GET", path, "", result) }
func (a *api) delete(path string) error          { return a.do("DELETE", path, "", nil) }

func (a *api) create(collection, body string) (created object, err error) {
	err = a.do("POST", collection, body, &created)
	return created, err
}

func (a *api) patch(path, body string) (patched object, err error) {
	err = a.do("PATCH", path, body, &patched)
	return patched, err
}

// namespace creates a namespace and returns its path.
func (a *api) namespace(name string) (string, error) {
	_, err := a.create("/api/v1/namespaces", fmt.Sprintf(`{"metadata": {"name": %q}}`, name))
	return "/api/v1/namespaces/" + name, err
}

// watch is one watch request. It does not reconnect, so an interruption fails the check.
type watch struct {
	io.Closer
	decoder *json.Decoder
}

// watch starts a watch of the changes after revision. The selector is a query parameter.
func (a *api) watch(collection, selector, revision string) (*watch, error) {
	path := fmt.Sprintf("%s?watch=true&%s&resourceVersion=%s", collection, selector, revision)
	body, err := a.open(context.Background(), "GET", path, "")
	if err != nil {
		return nil, err
	}
	return &watch{body, json.NewDecoder(body)}, nil
}

func (w *watch) next() (e event, err error) {
	timer := time.AfterFunc(timeout, func() { w.Close() })
	err = w.decoder.Decode(&e)
	if !timer.Stop() {
		return e, fmt.Errorf("the watch delivered no event for %v", timeout)
	}
	if err != nil {
		return e, fmt.Errorf("the watch ended: %w", err)
	}
	if e.Type == "ERROR" {
		return e, fmt.Errorf("the watch failed: %s", e.Object.Message)
	}
	return e, nil
}

// expect returns the object of the next event, which must have the given type.
func (w *watch) expect(eventType string) (object, error) {
	e, err := w.next()
	if err == nil && e.Type != eventType {
		err = fmt.Errorf("expected a watch event of type %s, got %s", eventType, e.Type)
	}
	return e.Object, err
}

func configMap(name, value string) string {
	return fmt.Sprintf(`{"metadata": {"name": %q}, "data": {"value": %q}}`, name, value)
}
