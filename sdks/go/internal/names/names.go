// Package names derives Go names from protobuf names, so that generated options and error messages agree.
package names

import "strings"

// Go converts a name such as message_ttl_ms or OVERFLOW_REJECT to MessageTTL or OverflowReject.
func Go(name string) (converted string) {
	for word := range strings.SplitSeq(strings.TrimSuffix(strings.ToLower(name), "_ms"), "_") {
		capitals := min(len(word), 1)
		if word == "id" || word == "ttl" || word == "url" {
			capitals = len(word)
		}
		converted += strings.ToUpper(word[:capitals]) + word[capitals:]
	}
	return converted
}
