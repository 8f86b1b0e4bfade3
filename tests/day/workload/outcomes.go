// Counts the error codes of a client that a node may reject.

package workload

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/twmb/franz-go/pkg/kerr"
)

const accepted = "accepted"

type outcomes struct {
	mutex  sync.Mutex
	counts map[string]int
}

func (o *outcomes) add(outcome string) {
	o.mutex.Lock()
	defer o.mutex.Unlock()
	if o.counts == nil {
		o.counts = map[string]int{}
	}
	o.counts[outcome]++
}

func (o *outcomes) count(outcome string) int {
	o.mutex.Lock()
	defer o.mutex.Unlock()
	return o.counts[outcome]
}

func (o *outcomes) String() string {
	o.mutex.Lock()
	defer o.mutex.Unlock()
	var parts []string
	for _, outcome := range slices.Sorted(maps.Keys(o.counts)) {
		parts = append(parts, fmt.Sprint(o.counts[outcome], " ", outcome))
	}
	return strings.Join(parts, ", ")
}

func (r *run) outcomeOf(err error) string {
	if err == nil {
		return accepted
	}
	if code, isCode := errors.AsType[*kerr.Error](err); isCode {
		return code.Message
	}
	if !r.HasRestarts {
		fail("no response: %v", err)
	}
	return "interrupted"
}
