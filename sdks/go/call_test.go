package dwell

import (
	"testing"

	pb "dwell.example/dwell/dwellv1"
)

func TestVersionMismatchOnRetryLeavesOutcomeUnknown(t *testing.T) {
	for reason, want := range map[pb.ErrorReason]bool{
		pb.ErrorReason_ERROR_REASON_UPGRADE_REQUIRED: true,
		pb.ErrorReason_ERROR_REASON_UNKNOWN_FIELD:    true,
		pb.ErrorReason_ERROR_REASON_INVALID_FIELD:    false,
		pb.ErrorReason_ERROR_REASON_LEASE_LOST:       false,
	} {
		err := streamedRejection(&pb.Failure{Code: int32(reason) / 1000, Reason: reason})
		if got := (caller{policy: idempotent}).hidesEarlierAttempt(err); got != want {
			t.Errorf("%v: got %v, want %v", reason, got, want)
		}
	}
}
