package dwell

import (
	"context"
	"iter"

	pb "dwell.example/dwell/dwellv1"
)

// Queues returns an iterator over the queues whose names start with prefix, ordered by name. It fetches one page
// at a time, and ends after yielding an error.
func (c *Client) Queues(ctx context.Context, prefix string) iter.Seq2[QueueInfo, error] {
	return list(queueInfoFrom, func(token string) ([]*pb.Queue, string, error) {
		page, err := pb.NewQueuesClient(c.caller(readOnly)).ListQueues(ctx, &pb.ListQueuesRequest{Prefix: prefix, PageToken: token})
		return page.GetQueues(), page.GetNextPageToken(), err
	})
}

// Schedules returns an iterator over the schedules whose names start with prefix, ordered by name. It pages like
// [Client.Queues].
func (c *Client) Schedules(ctx context.Context, prefix string) iter.Seq2[ScheduleInfo, error] {
	return list(scheduleInfoFrom, func(token string) ([]*pb.Schedule, string, error) {
		page, err := pb.NewSchedulesClient(c.caller(readOnly)).ListSchedules(ctx, &pb.ListSchedulesRequest{Prefix: prefix, PageToken: token})
		return page.GetSchedules(), page.GetNextPageToken(), err
	})
}

// Calendars returns an iterator over the calendars whose names start with prefix, ordered by name. It pages like
// [Client.Queues].
func (c *Client) Calendars(ctx context.Context, prefix string) iter.Seq2[CalendarInfo, error] {
	return list(calendarInfoFrom, func(token string) ([]*pb.Calendar, string, error) {
		page, err := pb.NewCalendarsClient(c.caller(readOnly)).ListCalendars(ctx, &pb.ListCalendarsRequest{Prefix: prefix, PageToken: token})
		return page.GetCalendars(), page.GetNextPageToken(), err
	})
}

// list returns an iterator over the converted items of all pages.
func list[P, T any](convert func(P) T, fetch func(token string) (items []P, next string, err error)) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		token := ""
		for {
			items, next, err := fetch(token)
			if err != nil {
				var none T
				yield(none, err)
				return
			}

			for _, item := range items {
				if !yield(convert(item), nil) {
					return
				}
			}
			if next == "" {
				return
			}
			token = next
		}
	}
}
