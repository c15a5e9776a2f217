// This file sends requests, and waits for members as a launcher does.

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"kvctl/interop/internal/cluster"
	"kvctl/interop/internal/suite"
)

// requests may be run several times, because elections are frequent on a busy machine.
type requests func(context.Context, *clientv3.Client) error

// retry repeats an attempt until it succeeds, a server exits, or the timeout is over. A request
// that is lost in an election gets no response, so the first attempts have short deadlines.
func (s *site) retry(m *member, goal string, attempt func(context.Context) error) error {
	deadline := time.Now().Add(*timeout)
	for limit := 2 * time.Second; ; time.Sleep(50 * time.Millisecond) {
		ctx, cancel := context.WithTimeout(context.Background(), limit)
		err := attempt(ctx)
		if ctx.Err() != nil {
			limit = min(limit*3/2, *timeout/3)
		}
		cancel()
		if err == nil {
			return nil
		}
		if exit := s.checkProcesses(); exit != nil {
			return exit
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("%s does not %s\nthe last error is: %.300s\nits log ends with:\n%s",
				m.name, goal, err.Error(), s.lastOutput(m))
		}
	}
}

func (s *site) connect(ctx context.Context, url, user string, send requests) error {
	config := clientv3.Config{Endpoints: []string{url}, Context: ctx}
	if strings.HasPrefix(url, "https:") {
		config.TLS = s.tls.Clone()
	}
	if s.life.has(auth) {
		config.Username, config.Password = user, password(user)
	}
	client, err := suite.Connect(config)
	if err != nil {
		return err
	}
	defer client.Close()
	return send(ctx, client)
}

func password(user string) string {
	if user == "root" {
		return cluster.RootPassword
	}
	// bcrypt accepts at most 72 bytes.
	return fmt.Sprintf("password of %.20s", user)
}

// call sends requests as root to a voter.
func (s *site) call(m *member, goal string, send requests) error {
	return s.retry(m, goal, func(ctx context.Context) error {
		return s.connect(ctx, s.clientURLs(m)[0], "root", send)
	})
}

// fetch sends an HTTP request with a form, and returns the status and the body of the response.
func (s *site) fetch(ctx context.Context, method, url, form string) (int, string, error) {
	request, err := http.NewRequestWithContext(ctx, method, url, strings.NewReader(form))
	if err != nil {
		return 0, "", err
	}
	request.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	transport := &http.Transport{DisableKeepAlives: true, TLSClientConfig: s.tls.Clone()}
	response, err := transport.RoundTrip(request)
	if err != nil {
		return 0, "", err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	return response.StatusCode, string(body), err
}

// await waits until each client URL of the members serves a linearizable read. A learner serves
// neither those nor logins, so it only has to report its version.
func (s *site) await(members ...*member) error {
	for _, m := range members {
		for i, url := range s.clientURLs(m) {
			if i > 0 && s.isPlaintextClosed {
				continue
			}
			goal := "serve clients on its " + []string{"advertised URL", "additional http URL"}[i]
			err := s.retry(m, goal, func(ctx context.Context) error {
				// This fails at once while nothing listens, whereas the gRPC client would wait.
				if err := s.expectVersion(ctx, url, "etcdserver"); err != nil || m.isLearner {
					return err
				}
				return s.connect(ctx, url, "root", func(ctx context.Context, c *clientv3.Client) error {
					return second(c.Get(ctx, "health"))
				})
			})
			if err != nil {
				return err
			}
		}
	}
	return nil
}

func (s *site) expectVersion(ctx context.Context, url, part string) error {
	status, body, err := s.fetch(ctx, "GET", url+"/version", "")
	if err == nil && !strings.Contains(body, part) {
		return fmt.Errorf("/version responds with status %d: %s", status, body)
	}
	return err
}

func second[T any](_ T, err error) error { return err }

// ignore returns nil in place of the expected errors.
func ignore(err error, expected ...error) error {
	if slices.ContainsFunc(expected, func(e error) bool { return errors.Is(err, e) }) {
		return nil
	}
	return err
}

// inOrder runs steps until one fails.
func inOrder(steps ...func() error) error {
	for _, step := range steps {
		if err := step(); err != nil {
			return err
		}
	}
	return nil
}
