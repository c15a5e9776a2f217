// etcd's validators accept every error, and an event without its previous value. A server could
// hide lost or stale data that way, so this file requires a cause for each of them.

package main

import (
	"fmt"
	"slices"
	"strings"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/tests/v3/robustness/model"
)

func (h history) checkRefusals() error {
	all := h.operations()
	for _, o := range all {
		if o.failed() && !isJustified(o, all) {
			return fmt.Errorf("the request of client %d at %d ns got %q without a cause",
				o.ClientId, o.Call, o.response.Error)
		}
	}
	for _, client := range h.Reports {
		for _, watch := range client.Watch {
			if err := checkWatch(watch, all); err != nil {
				return fmt.Errorf("the watch %+v of client %d %w", watch.Request, client.ClientID, err)
			}
		}
	}
	return nil
}

func isJustified(o operation, all []operation) bool {
	is := func(err error) bool { return strings.HasSuffix(o.response.Error, err.Error()) }
	switch read := o.request.Range; {
	case read != nil && is(rpctypes.ErrCompacted):
		// The current revision is never compacted.
		return read.Revision > 0 && mayBeCompacted(read.Revision, o.Return, all)
	case read != nil && is(rpctypes.ErrFutureRev):
		return !slices.ContainsFunc(all, func(other operation) bool {
			return other.Return < o.Call && other.response.Revision >= read.Revision
		})
	case o.request.Txn != nil && is(rpctypes.ErrLeaseNotFound):
		// Only single puts have a lease, and no lease expires during a round.
		lease := o.request.Txn.OperationsOnSuccess[0].Put.LeaseID
		return slices.ContainsFunc(all, func(other operation) bool {
			revoke := other.request.LeaseRevoke
			return revoke != nil && revoke.LeaseID == lease && other.Call <= o.Return
		})
	}
	return true
}

func checkWatch(watch model.WatchOperation, all []operation) error {
	// After a reconnection, the client may resume at the revision that it has seen last.
	position := watch.Request.Revision
	for _, response := range watch.Responses {
		at := response.Time.Nanoseconds()
		for _, event := range response.Events {
			position = event.Revision
			if watch.Request.WithPrevKV && !event.IsCreate && event.PrevValue == nil &&
				!mayBeCompacted(position-1, at, all) {
				return fmt.Errorf("lacks the previous value at revision %d", position)
			}
		}
		// The traffic also requests negative revisions, which get this error.
		if response.Error == rpctypes.ErrCompacted.Error() && position >= 0 &&
			!mayBeCompacted(position, at, all) {
			return fmt.Errorf("was canceled at revision %d, which is not compacted", position)
		}
	}
	return nil
}

// mayBeCompacted reports whether a client had requested the removal of a revision at that time.
func mayBeCompacted(revision, at int64, all []operation) bool {
	return slices.ContainsFunc(all, func(o operation) bool {
		return o.request.Compact != nil && o.request.Compact.Revision > revision && o.Call <= at
	})
}
