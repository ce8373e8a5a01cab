package dwell

import (
	"fmt"
	"strings"
	"time"
)

// millis rounds away from zero, so that a short duration does not turn into 0, which often means "unset".
func millis(d time.Duration) int64 {
	ms := d.Milliseconds()
	if rest := d % time.Millisecond; rest > 0 {
		ms++
	} else if rest < 0 {
		ms--
	}
	return ms
}

// fromMillis converts a Unix time, where 0 means unset.
func fromMillis(ms int64) time.Time {
	if ms == 0 {
		return time.Time{}
	}
	return time.UnixMilli(ms)
}

func nonNegative(parameter string, d time.Duration) error {
	if d < 0 {
		return newError(ErrInvalidArgument, "%s must not be negative (got %v)", parameter, d)
	}
	return nil
}

// enumName converts a value such as MESSAGE_STATE_READY to "ready". It returns "" for an unspecified value.
func enumName(value fmt.Stringer, prefix string) string {
	return strings.TrimSuffix(strings.ToLower(strings.TrimPrefix(value.String(), prefix)), "unspecified")
}
