package dwell

import (
	"math"
	"time"
)

const demandMargin = 30 * time.Millisecond

// demandWindow is the number of messages to request ahead.
//
// The server keeps delivering to a paused process while it has demand, and those messages would all start at once,
// above the queue's rate limit. The window therefore covers only what arrives in two round trips plus a margin. If that
// is too little, it grows exponentially.
type demandWindow struct {
	roundTrip   time.Duration
	recent      float64 // the number of deliveries, decayed exponentially over the span
	deliveredAt time.Time
	probeID     uint64 // the request that is being timed, or 0
	probedAt    time.Time
}

// size returns the highest demand to keep outstanding. It is rounded up, except for the remains of old deliveries.
func (w *demandWindow) size() int { return max(int(math.Ceil(w.recent-0.1)), 1) }

func (w *demandWindow) span() time.Duration { return 2*w.roundTrip + demandMargin }

func (w *demandWindow) onDeliveries(count int, now time.Time) {
	w.recent = w.recent*math.Exp(-now.Sub(w.deliveredAt).Seconds()/w.span().Seconds()) + float64(count)
	w.deliveredAt = now
}

// onSettling starts timing a settlement, which takes a replicated write just as demand does.
func (w *demandWindow) onSettling(requestID uint64, now time.Time) {
	if w.probeID == 0 {
		w.probeID, w.probedAt = requestID, now
	}
}

// onSettled updates the round-trip time. The sample is capped, because it may include a pause.
func (w *demandWindow) onSettled(requestID uint64, now time.Time) {
	if w.probeID == requestID {
		w.roundTrip, w.probeID = (w.roundTrip+min(now.Sub(w.probedAt), w.span()))/2, 0
	}
}
