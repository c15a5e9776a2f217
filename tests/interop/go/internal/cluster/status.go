package cluster

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
)

// timeout limits each wait. It is long because tests share the machine.
const timeout = 60 * time.Second

// probeTimeout limits one request for the health or the status of a member.
const probeTimeout = 2 * time.Second

// WaitHealthy waits until GET /health succeeds on the given members, or on all members if none
// is given. It fails at once if one of them has exited.
func (c *Cluster) WaitHealthy(members ...int) error {
	if len(members) == 0 {
		for i := range c.members {
			members = append(members, i)
		}
	}
	client := http.Client{
		Timeout:   probeTimeout,
		Transport: &http.Transport{DisableKeepAlives: true, TLSClientConfig: c.ClientTLS()},
	}
	deadline := time.Now().Add(timeout)
	for _, i := range members {
		m := c.members[i]
		for {
			_, err := body(client.Get(c.url(m.client) + "/health"))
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
		votes, claims := map[uint64]int{}, map[uint64]int{}
		for i, m := range c.members {
			if m.paused.Load() {
				continue
			}
			if status, err := c.Status(i); err == nil && status.Leader != 0 {
				votes[status.Leader]++
				if status.GetHeader().GetMemberId() == status.Leader {
					claims[status.Leader] = i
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

// Status returns the status of member i.
func (c *Cluster) Status(i int) (status *pb.StatusResponse, err error) {
	limit := probeTimeout
	if c.authEnabled {
		// The login can wait for a leader and for other logins.
		limit = timeout / 4
	}
	err = c.AsRoot(i, limit, func(ctx context.Context, conn *grpc.ClientConn) error {
		status, err = pb.NewMaintenanceClient(conn).Status(ctx, &pb.StatusRequest{})
		return err
	})
	return status, err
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
