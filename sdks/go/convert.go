package dwell

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"google.golang.org/protobuf/reflect/protoreflect"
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

// toMillis is the inverse of fromMillis.
func toMillis(t time.Time) int64 {
	if t.IsZero() {
		return 0
	}
	return t.UnixMilli()
}

// optionalMillis converts a time to a Unix time, or to nil if it is zero.
func optionalMillis(t time.Time) *int64 {
	if t.IsZero() {
		return nil
	}
	return new(t.UnixMilli())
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

type enum interface {
	~int32
	protoreflect.Enum
}

// enumValue is the inverse of enumName. For an unknown name, it returns a value that the server rejects.
func enumValue[E enum, S ~string](prefix string, name S) E {
	full := prefix + strings.ToUpper(cmp.Or(string(name), "unspecified"))
	if value := E(0).Descriptor().Values().ByName(protoreflect.Name(full)); value != nil {
		return E(value.Number())
	}
	return -1
}
