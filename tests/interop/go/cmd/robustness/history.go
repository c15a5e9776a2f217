package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/anishathalye/porcupine"
	"go.etcd.io/etcd/tests/v3/robustness/model"
	"go.etcd.io/etcd/tests/v3/robustness/report"
	"go.etcd.io/etcd/tests/v3/robustness/validate"
	"go.uber.org/zap"
)

// checkLimit bounds the time of Porcupine, and thereby its memory. A timeout is a failure.
const checkLimit = time.Minute

// history is what the clients of one round have seen.
type history struct {
	Reports []report.ClientReport
	Changes map[int64]change
}

// operation is a recorded request with its response.
type operation struct {
	*porcupine.Operation
	request  model.EtcdRequest
	response model.MaybeEtcdResponse
}

// failed reports whether the outcome is unknown.
func (o operation) failed() bool { return o.response.Error != "" }

func (h history) operations() (all []operation) {
	for _, client := range h.Reports {
		for i, o := range client.KeyValue {
			all = append(all, operation{
				&client.KeyValue[i], o.Input.(model.EtcdRequest), o.Output.(model.MaybeEtcdResponse),
			})
		}
	}
	return all
}

// check runs etcd's validators. It writes their log to dir, and after a failure also a picture.
func (h history) check(expectUniqueRevisions bool, dir string) error {
	logging := zap.NewProductionConfig()
	logging.OutputPaths = []string{filepath.Join(dir, "validation.log")}
	logging.DisableStacktrace = true
	log, err := logging.Build()
	if err != nil {
		return err
	}
	reports, persisted, err := h.reconstruct()
	if err != nil {
		// Only the picture is still of use. The other validators need the complete list.
		persisted = nil
	}
	config := validate.Config{ExpectRevisionUnique: expectUniqueRevisions}
	result := validate.ValidateAndReturnVisualize(log, config, reports, persisted, checkLimit)
	if err = errors.Join(err, result.Error(), h.checkRefusals()); err == nil {
		if result.Watch.Status != validate.Success || result.Serializable.Status != validate.Success {
			return errors.New("the checks of watches and old revisions were skipped")
		}
		return nil
	}
	if it := result.Linearization; it.Status != validate.Unknown && it.Status != validate.DeadlineExceeded {
		picture := filepath.Join(dir, "history.html")
		err = errors.Join(err, porcupine.VisualizePath(it.Model, it.Info, picture))
	}
	return err
}

func (h history) save(dir string) error {
	text, err := json.Marshal(h)
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, "history.json"), text, 0o600)
}

// count adds the round to totals. It fails if so few requests succeeded that the check means little.
func (h history) count(totals counts) error {
	all, succeeded := h.operations(), 0
	for _, o := range all {
		if o.failed() {
			continue
		}
		succeeded++
		if o.response.Compact != nil {
			totals[compactions]++
		} else if o.response.Range != nil && o.request.Range.Revision != 0 {
			totals[oldReads]++
		}
	}
	totals["successful operations"] += succeeded
	totals["failed operations"] += len(all) - succeeded
	for _, client := range h.Reports {
		for _, watch := range client.Watch {
			for _, response := range watch.Responses {
				totals["events"] += len(response.Events)
				if response.IsProgressNotify {
					totals[notifications]++
				}
			}
		}
	}
	if succeeded < len(all)/10 {
		return fmt.Errorf("the round is invalid: %d of %d requests succeeded", succeeded, len(all))
	}
	return nil
}
