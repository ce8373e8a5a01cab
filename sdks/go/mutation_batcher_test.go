package dwell

import (
	"errors"
	"testing"

	pb "dwell.example/dwell/dwellv1"
)

func TestAWithdrawnCallKeepsItsNumberButHasNoTarget(t *testing.T) {
	var b mutationBatcher
	target := &pb.Target{Queue: "q"}
	calls := []*batchedCall{{target: target}, {target: target}, {target: target}}
	p := producer{id: "p", sequence: 7}

	if err := b.withdraw(calls[0]); !errors.Is(err, ErrUnavailable) {
		t.Errorf("a call that was never sent returned %v", err)
	}
	b.attempt(calls, p)
	if err := b.withdraw(calls[1]); !errors.Is(err, ErrOutcomeUnknown) {
		t.Errorf("a call that was sent returned %v", err)
	}
	for i, mutation := range b.attempt(calls, p).Mutations {
		recall := mutation.GetRecall()
		if (recall.Target != nil) != (i == 2) || recall.Producer.Sequence != uint64(8+i) {
			t.Errorf("request %d of the retry is %v", i, recall)
		}
	}
}
