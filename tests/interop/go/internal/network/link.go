// This file decides whether and when a packet arrives.

package network

import (
	"io"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"
)

const (
	// backlogMax is the size of the queue in front of a link. Further packets are dropped.
	backlogMax = 200 * time.Millisecond
	// inFlightMax is far above the packets that TCP's windows allow on a link.
	inFlightMax = 1 << 14
)

// Link describes the direction from one host to another. The zero value is a perfect link.
type Link struct {
	// Delay is half of a round trip.
	Delay time.Duration
	// Mbits is the bandwidth in Mbit/s, or 0 for no limit.
	Mbits int
	// IsShared means that all such links of the sender share one queue, as behind one uplink.
	IsShared bool
	// Loss is the probability that a packet is dropped.
	Loss float64
	// BlocksDials drops the connections that the sender opens. It still responds on the others.
	BlocksDials bool
	// HasNAT means that the receiver sees the sender's connections come from TranslatedAddress.
	HasNAT bool
}

// A queue has the time at which its last packet has been transmitted.
type queue struct{ idleAt time.Time }

type arrival struct {
	packet packet
	due    time.Time
}

type link struct {
	settings atomic.Pointer[Link]
	// queue belongs to the goroutine that routes the sender's packets.
	queue    queue
	inFlight chan arrival
}

func newLink() *link {
	l := &link{inFlight: make(chan arrival, inFlightMax)}
	l.settings.Store(&Link{})
	return l
}

// send drops a packet, or schedules the arrival of a copy.
func (l *link) send(p packet, q *queue) {
	settings, now := l.settings.Load(), time.Now()
	if q.idleAt.Sub(now) > backlogMax || rand.Float64() < settings.Loss {
		return
	}
	if q.idleAt.Before(now) {
		q.idleAt = now
	}
	if settings.Mbits > 0 {
		bits := time.Duration(8 * len(p))
		q.idleAt = q.idleAt.Add(bits * time.Microsecond / time.Duration(settings.Mbits))
	}
	select {
	case l.inFlight <- arrival{slices.Clone(p), q.idleAt.Add(settings.Delay)}:
	default:
	}
}

func (l *link) deliver(device io.Writer) {
	for next := range l.inFlight {
		time.Sleep(time.Until(next.due))
		_, _ = device.Write(next.packet) // A packet that the receiver refuses is lost.
	}
}
