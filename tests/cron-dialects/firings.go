// Prints the sampled firings of each expression on standard input, as Kubernetes computes them. See `record`.
package main

import (
	"bufio"
	"fmt"
	"os"
	"time"

	"github.com/robfig/cron/v3"
)

func main() {
	const day = 24 * time.Hour
	start := time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		schedule, err := cron.ParseStandard(lines.Text())
		if err != nil {
			fmt.Println("rejected")
			continue
		}
		var firings []any
		first := schedule.Next(start.Add(-time.Second))
		for at := first; !at.IsZero() && at.Year() < 2033; at = schedule.Next(at) {
			firings = append(firings, at.Unix())
			if at.Truncate(day).After(first) {
				at = at.Truncate(day).Add(day - time.Second)
			}
		}
		fmt.Println(firings...)
	}
}
