package dwell

import (
	"cmp"
	"context"

	pb "dwell.example/dwell/dwellv1"
)

// SearchOptions holds the options of [Client.Search].
type SearchOptions struct {
	// Filter selects the messages. By default, all match.
	Filter Filter
	// Limit is the number of messages to return, up to 1,000. The default is 100. Further matches are only counted.
	Limit uint32
	// OnProgress, if not nil, receives the result so far about ten times per second.
	OnProgress func(SearchResult)
}

// SearchResult is the result of [Client.Search]. Check QueuesDenied and MayBeIncomplete before relying on its counts.
type SearchResult struct {
	Messages        []StoredMessage // the first matches, up to the limit or 2 MiB
	Matched         int             // all matches, including those that are not in Messages
	Counts          map[State]int   // the matches in each state
	Examined, Total int             // the messages examined so far, and the number to examine
	QueuesSearched  int
	QueuesDenied    int      // non-empty queues that were skipped for lack of permission
	DeniedNames     []string // the first 20 of those queues
	MayBeIncomplete bool     // whether messages that moved between queues may have been missed
}

// Search finds messages in all queues that the user may browse. It restarts after a failover, and [Config.Timeout] does
// not limit a running search. The options may be nil.
func (c *Client) Search(ctx context.Context, options *SearchOptions) (SearchResult, error) {
	return c.search(ctx, "", options)
}

// Search is like [Client.Search] for one queue. It returns [ErrNotFound] if the queue does not exist.
func (q *Queue) Search(ctx context.Context, options *SearchOptions) (SearchResult, error) {
	if err := q.requireName(); err != nil {
		return SearchResult{}, err
	}
	return q.client.search(ctx, q.name, options)
}

// requireName guards the calls in which the server takes an empty name to mean all queues.
func (q *Queue) requireName() error {
	if q.name == "" {
		return newError(ErrInvalidArgument, "the queue name must not be empty")
	}
	return nil
}

func (c *Client) search(ctx context.Context, queue string, options *SearchOptions) (SearchResult, error) {
	o := cmp.Or(options, &SearchOptions{})
	request := &pb.SearchMessagesRequest{Queue: queue, Filter: o.Filter.proto(), Limit: o.Limit}
	var result SearchResult
	handle := func(p *pb.SearchProgress, first bool) bool {
		if first {
			result.Messages = nil
		}
		if result = searchResultFrom(p, result.Messages); o.OnProgress != nil {
			o.OnProgress(result)
		}
		return p.Done
	}
	err := follow(ctx, c.caller(readOnly), pb.Inventory_SearchMessages_FullMethodName, request, handle)
	return result, err
}

func searchResultFrom(p *pb.SearchProgress, found []StoredMessage) SearchResult {
	for _, stored := range p.Messages {
		m := storedFrom(stored)
		if m.BodyPreview = m.Body; len(m.Body) < m.BodyBytes {
			m.Body = nil
		}
		found = append(found, m)
	}
	n := p.Counts
	return SearchResult{
		Messages: found, Matched: int(p.Matched), Examined: int(p.Examined), Total: int(p.Total),
		Counts: map[State]int{
			StateScheduled: int(n.GetScheduled()), StateReady: int(n.GetReady()), StateLeased: int(n.GetLeased()),
			StateRetained: int(n.GetRetained()), StateFailed: int(n.GetFailed()),
		},
		QueuesSearched: int(p.QueuesSearched), QueuesDenied: int(p.QueuesDenied), DeniedNames: p.DeniedNames,
		MayBeIncomplete: p.MayBeIncomplete,
	}
}
