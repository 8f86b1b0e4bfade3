// When a node was down: only then may it close connections and leave ISRs.

package cluster

import (
	"slices"
	"sync"
	"time"
)

// An outage lasts from the stop of a node until it is back in all ISRs.
type outage struct{ begin, end time.Time }

type outages struct {
	mutex sync.Mutex
	past  []outage
	// The beginning of the current outage, or zero.
	since time.Time
}

func (o *outages) begin() {
	o.mutex.Lock()
	defer o.mutex.Unlock()
	if o.since.IsZero() {
		// The timestamps of the metadata log are rounded down too.
		o.since = time.Now().Truncate(time.Millisecond)
	}
}

func (o *outages) end() {
	o.mutex.Lock()
	defer o.mutex.Unlock()
	if !o.since.IsZero() {
		o.past = append(o.past, outage{o.since, time.Now()})
		o.since = time.Time{}
	}
}

func (o *outages) includes(at time.Time) bool {
	o.mutex.Lock()
	defer o.mutex.Unlock()
	if !o.since.IsZero() && !at.Before(o.since) {
		return true
	}
	return slices.ContainsFunc(o.past, func(past outage) bool {
		return !at.Before(past.begin) && at.Before(past.end)
	})
}
