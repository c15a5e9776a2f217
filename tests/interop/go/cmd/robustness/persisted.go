// etcd's validators need the list of applied requests, which etcd's own tests read from its log.
// This file derives it from the history: the events of each revision must be exactly the writes of
// one recorded request.
//
// kvctl's own log is not used. It is compacted after each snapshot and contains retries that were
// not applied, so reading it would depend on the code under test. The derived list also lets etcd
// pass through the same checks.

package main

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/anishathalye/porcupine"
	"go.etcd.io/etcd/tests/v3/robustness/model"
	"go.etcd.io/etcd/tests/v3/robustness/report"
)

// reconstruction replays the revisions in order.
type reconstruction struct {
	// acknowledged has the successful writes by the revision of their response.
	acknowledged map[int64][]operation
	failed       []operation
	// possible has the failed requests that may have had an effect.
	possible map[*porcupine.Operation]bool
	// leases has every existing key, with its lease or 0.
	leases map[string]int64
}

// reconstruct returns the applied requests, and the reports without the failed writes that had no
// visible effect. Omitting a failed write cannot make an invalid history valid, and each one that
// remains can double the work of Porcupine.
func (h history) reconstruct() (
	reports []report.ClientReport, persisted []model.EtcdRequest, err error,
) {
	r := reconstruction{
		acknowledged: map[int64][]operation{}, possible: map[*porcupine.Operation]bool{},
		leases: map[string]int64{},
	}
	all, last := h.operations(), int64(len(h.Changes))+1
	for _, o := range all {
		if o.failed() {
			r.failed = append(r.failed, o)
		} else {
			r.acknowledged[o.response.Revision] = append(r.acknowledged[o.response.Revision], o)
			last = max(last, o.response.Revision)
		}
	}
	for revision := int64(2); revision <= last; revision++ {
		// A request that began after any client knew of a revision cannot have caused it.
		c := h.Changes[revision]
		for _, o := range all {
			if o.response.Revision >= revision {
				c.Seen = min(c.Seen, time.Duration(o.Return))
			}
		}
		requests, problem := r.explain(revision, c)
		if err == nil && problem != "" {
			err = fmt.Errorf("revision %d %s: %v", revision, problem, c.Events)
		}
		persisted = append(persisted, requests...)
	}
	for _, o := range r.failed {
		if o.request.Type == model.Compact && mayHaveCompacted(o, all) {
			r.possible[o.Operation] = true
			persisted = append(persisted, o.request)
		}
	}
	for _, client := range h.Reports {
		var kept []porcupine.Operation
		for i, o := range client.KeyValue {
			if o.Output.(model.MaybeEtcdResponse).Error == "" || r.possible[&client.KeyValue[i]] {
				kept = append(kept, o)
			}
		}
		client.KeyValue = kept
		reports = append(reports, client)
	}
	return reports, persisted, err
}

// explain finds the requests that can have caused a revision, and returns requests that
// reproduce it in the model, or a problem.
func (r *reconstruction) explain(revision int64, c change) (requests []model.EtcdRequest, problem string) {
	if c.Events == nil {
		return nil, "has reached no watch"
	}
	candidates := slices.Concat(r.acknowledged[revision], r.failed)
	if at := slices.IndexFunc(r.acknowledged[revision], hasWritten); at >= 0 {
		candidates = candidates[at : at+1]
	}
	var writes []model.EtcdOperation
	var cause model.EtcdRequest
	for _, o := range candidates {
		for _, branch := range r.branches(o) {
			if o.Call <= c.Seen.Nanoseconds() && slices.Equal(eventsOf(branch), c.Events) {
				writes, r.possible[o.Operation] = branch, true
				// The validator discards a failed transaction that is not listed, but no revocation.
				if cause.Type != model.Txn {
					cause = o.request
				}
			}
		}
	}
	if writes == nil {
		return nil, "has events that match no request"
	}
	for _, write := range writes {
		if write.Type == model.DeleteOperation {
			delete(r.leases, write.Delete.Key)
		} else if r.leases[write.Put.Key] = write.Put.LeaseID; write.Put.LeaseID != 0 {
			grant := &model.LeaseGrantRequest{LeaseID: write.Put.LeaseID}
			requests = append(requests, model.EtcdRequest{Type: model.LeaseGrant, LeaseGrant: grant})
		}
	}
	if cause.Type == model.Txn {
		cause.Txn = &model.TxnRequest{OperationsOnSuccess: writes}
	}
	return append(requests, cause), ""
}

// branches returns the writes that a request would make now, for each branch that it may have taken.
// Porcupine checks the conditions, and that no request is applied twice.
func (r *reconstruction) branches(o operation) (branches [][]model.EtcdOperation) {
	switch {
	case o.request.Type == model.LeaseRevoke:
		var deletes []model.EtcdOperation
		for _, key := range slices.Sorted(maps.Keys(r.leases)) {
			if r.leases[key] == o.request.LeaseRevoke.LeaseID {
				deletes = append(deletes, model.EtcdOperation{
					Type: model.DeleteOperation, Delete: model.DeleteOptions{Key: key},
				})
			}
		}
		branches = append(branches, deletes)
	case o.request.Type == model.Txn && o.failed():
		txn := o.request.Txn
		branches = append(branches, txn.OperationsOnSuccess, txn.OperationsOnFailure)
	case hasWritten(o):
		branches = append(branches, executed(o))
	}
	for i, branch := range branches {
		branches[i] = slices.DeleteFunc(slices.Clone(branch), func(step model.EtcdOperation) bool {
			_, exists := r.leases[step.Delete.Key]
			return step.Type == model.RangeOperation || step.Type == model.DeleteOperation && !exists
		})
	}
	return branches
}

// executed returns the branch that a successful transaction has taken.
func executed(o operation) []model.EtcdOperation {
	switch {
	case o.response.Txn == nil:
		return nil
	case o.response.Txn.Failure:
		return o.request.Txn.OperationsOnFailure
	default:
		return o.request.Txn.OperationsOnSuccess
	}
}

func hasWritten(o operation) bool {
	for i, step := range executed(o) {
		if step.Type == model.PutOperation || o.response.Txn.Results[i].Deleted > 0 {
			return true
		}
	}
	return false
}

func eventsOf(writes []model.EtcdOperation) (events []model.Event) {
	for _, write := range writes {
		event := model.Event{Type: write.Type, Key: write.Put.Key, Value: write.Put.Value}
		if write.Type == model.DeleteOperation {
			event.Key = write.Delete.Key
		}
		events = append(events, event)
	}
	return events
}

// mayHaveCompacted reports whether a failed compaction is needed to explain a refused one.
func mayHaveCompacted(compaction operation, all []operation) bool {
	covers := func(compaction, refused operation) bool {
		request := refused.request.Compact
		return request != nil && request.Revision <= compaction.request.Compact.Revision
	}
	return slices.ContainsFunc(all, func(refused operation) bool {
		return refused.response.ClientError != "" && compaction.Call <= refused.Return &&
			covers(compaction, refused) &&
			!slices.ContainsFunc(all, func(other operation) bool {
				return other.response.Compact != nil && other.Return < refused.Call &&
					covers(other, refused)
			})
	})
}
