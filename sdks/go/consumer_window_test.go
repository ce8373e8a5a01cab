package dwell

import (
	"testing"
	"time"
)

func TestDemandCoversTheRoundTripButNotAPause(t *testing.T) {
	for roundTrip, want := range map[time.Duration]uint32{5 * time.Millisecond: 5, 200 * time.Millisecond: 44} {
		f, now := flow{onDemand: true}, time.Now()
		for id := range uint64(1000) {
			now = now.Add(10 * time.Millisecond)
			f.window.onDeliveries(1, now)
			f.window.onSettling(id+1, now)
			f.window.onSettled(id+1, now.Add(roundTrip))
		}
		if got := f.requests(100, 200, false)[0].GetDemand().GetCount(); got != want {
			t.Errorf("demand with a round trip of %v is %d, want %d", roundTrip, got, want)
		}
	}
}
