package main

import (
	"context"
	"iter"

	"dwell.example/dwell"
)

func clientCall(ctx context.Context, client *dwell.Client, method string, a arguments) (any, error) {
	switch method {
	case "queues":
		return collect(client.Queues(ctx, a.text("prefix")), queueInfo)
	case "schedules":
		return collect(client.Schedules(ctx, a.text("prefix")), scheduleInfo)
	case "calendars":
		return collect(client.Calendars(ctx, a.text("prefix")), calendarInfo)
	case "search":
		return searchResult(client.Search(ctx, a.searchOptions()))
	}
	return nil, unsupported(method)
}

func collect[T any](items iter.Seq2[T, error], convert func(T) object) ([]object, error) {
	answer := []object{}
	for item, err := range items {
		if err != nil {
			return nil, err
		}
		answer = append(answer, convert(item))
	}
	return answer, nil
}

func queueInfo(info dwell.QueueInfo) object {
	return object{"name": info.Name, "scheduled": info.Scheduled, "ready": info.Ready, "leased": info.Leased, "failed": info.Failed}
}

func scheduleInfo(info dwell.ScheduleInfo) object {
	history := []object{}
	for _, firing := range info.History {
		history = append(history, object{"outcome": firing.Outcome})
	}
	return object{"name": info.Name, "version": info.Version, "paused": info.Paused, "history": history}
}

func calendarInfo(info dwell.CalendarInfo) object {
	return object{
		"name": info.Name, "version": info.Definition.Version, "time_zone": info.Definition.TimeZone, "open": info.Open,
		"schedules": append([]string{}, info.Schedules...),
	}
}
