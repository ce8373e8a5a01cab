package dwell

import (
	"fmt"
	"strings"
	"testing"
)

func TestListFollowsPagesUntilTheEndOrAnError(t *testing.T) {
	for _, test := range []struct {
		last error
		want string
	}{
		{nil, "[A <nil> B <nil> C <nil>]"},
		{ErrUnavailable, "[A <nil> B <nil>  unavailable]"},
	} {
		pages := list(strings.ToUpper, func(token string) ([]string, string, error) {
			switch token {
			case "":
				return []string{"a", "b"}, "empty", nil
			case "empty":
				return nil, "last", nil
			}
			return []string{"c"}, "", test.last
		})

		var yielded []any
		for item, err := range pages {
			yielded = append(yielded, item, err)
		}
		if got := fmt.Sprint(yielded); got != test.want {
			t.Errorf("got %s, want %s", got, test.want)
		}
	}
}
