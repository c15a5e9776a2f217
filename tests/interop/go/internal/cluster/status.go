package cluster

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"
)

// timeout limits each wait. It is long because tests share the machine.
const timeout = 60 * time.Second

var httpClient = http.Client{
	Timeout:   2 * time.Second,
	Transport: &http.Transport{DisableKeepAlives: true},
}

// WaitHealthy waits until GET /health succeeds on the given members, or on all members if none
// is given. It fails at once if one of them has exited.
func (c *Cluster) WaitHealthy(members ...int) error {
	if len(members) == 0 {
		for i := range c.members {
			members = append(members, i)
		}
	}
	deadline := time.Now().Add(timeout)
	for _, i := range members {
		m := c.members[i]
		for {
			_, err := body(httpClient.Get("http://" + m.client + "/health"))
			if err == nil {
				break
			}
			if !c.Running(i) {
				return fmt.Errorf("%s exited (%v); see %s",
					m.name, m.process.Load().Wait(), c.LogFile(i))
			}
			if time.Now().After(deadline) {
				return fmt.Errorf("%s is not healthy after %v: %w", m.name, timeout, err)
			}
			time.Sleep(10 * time.Millisecond)
		}
	}
	return nil
}

// Leader waits until a majority reports the same leader, and that member confirms it.
func (c *Cluster) Leader() (int, error) {
	for deadline := time.Now().Add(timeout); time.Now().Before(deadline); {
		votes, claims := map[string]int{}, map[string]int{}
		for i, m := range c.members {
			if m.paused.Load() {
				continue
			}
			if id, leader, err := m.status(); err == nil && leader != "" {
				votes[leader]++
				if id == leader {
					claims[id] = i
				}
			}
		}
		for id, i := range claims {
			if votes[id] > len(c.members)/2 {
				return i, nil
			}
		}
		time.Sleep(20 * time.Millisecond)
	}
	return 0, fmt.Errorf("%s has no leader after %v", c.options.System, timeout)
}

func (m *member) status() (id, leader string, err error) {
	url := "http://" + m.client + "/v3/maintenance/status"
	text, err := body(httpClient.Post(url, "application/json", strings.NewReader("{}")))
	if err != nil {
		return "", "", err
	}
	var status struct {
		Header struct {
			MemberID string `json:"member_id"`
		}
		Leader string
	}
	err = json.Unmarshal(text, &status)
	return status.Header.MemberID, status.Leader, err
}

func body(response *http.Response, err error) ([]byte, error) {
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s", response.Status, text)
	}
	return text, err
}
