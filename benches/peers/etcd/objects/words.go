// This file invents the names and settings that distinguish one Deployment from another.

package objects

import (
	"fmt"
	"math/rand/v2"
	"strings"
)

var vocabulary = strings.Fields(`
	access account adapter admin agent alert analytics api archive audit auth backend backup batch
	billing broker bucket buffer build cache cart catalog cert channel checkout client cluster
	collector config connection console consumer content controller cron customer dashboard data
	database debug delivery device discovery dispatch dns document driver edge email enabled
	endpoint engine event export feature feed filter flag format fraud frontend gateway graph grpc
	handler health heap host identity idle image import index ingest ingress internal interval
	inventory invoice job kafka key ledger level limit listen loader log manager max media message
	metrics migration min mode model monitor network notify operator order partition path payment
	pipeline platform plugin policy pool port postgres pricing primary producer profile proxy public
	query queue ranking rate reader redis region registry relay render replica report request retry
	review risk router rule runner sample scheduler schema search secret server service session
	shard shipping size socket source storage store stream sync target task telemetry tenant thread
	timeout tls token topic trace tracking ttl upload upstream url user vault video web worker
	zone`)

type words struct{ *rand.Rand }

func (w words) between(low, high int) int { return low + w.IntN(high-low+1) }

func (w words) oneOf(choices ...string) string { return choices[w.IntN(len(choices))] }

// word sometimes returns an invented name, so that no dictionary can hold the whole vocabulary.
func (w words) word() string {
	if w.IntN(6) > 0 {
		return w.oneOf(vocabulary...)
	}
	var name []byte
	for range w.between(2, 4) {
		name = append(name, "bcdfghklmnprstvz"[w.IntN(16)], "aeiou"[w.IntN(5)])
	}
	return string(name)
}

// phrase joins one to most words.
func (w words) phrase(most int, separator string) string {
	phrase := w.word()
	for range w.IntN(most) {
		phrase += separator + w.word()
	}
	return phrase
}

func (w words) hex(digits int) string {
	text := make([]byte, digits)
	putHex(text, w.Uint64())
	return string(text)
}

func (w words) version() string {
	return fmt.Sprintf("v%d.%d.%d", w.IntN(4), w.IntN(40), w.IntN(12))
}

// setting returns the value of a variable, an argument or an annotation.
func (w words) setting() string {
	switch w.IntN(10) {
	case 0, 1:
		return w.oneOf("true", "false", "info", "production", "json", "30s", "5m")
	case 2, 3:
		return fmt.Sprint(w.IntN(10_000))
	case 4, 5:
		return fmt.Sprintf("%s://%s.%s.svc.cluster.local:%d", w.oneOf("http", "https", "grpc"),
			w.phrase(2, "-"), w.word(), w.between(1024, 9999))
	case 6:
		return "/" + w.oneOf("etc", "var/lib", "opt") + "/" + w.phrase(3, "/")
	case 7:
		return w.hex(16)
	}
	return w.phrase(3, w.oneOf("-", ",", "."))
}
