package main

import (
	"context"
	"slices"
	"time"

	"dwell.example/dwell"
)

var weekdays = []string{"sunday", "monday", "tuesday", "wednesday", "thursday", "friday", "saturday"}

func calendar(ctx context.Context, c *dwell.CalendarHandle, method string, a arguments) (any, error) {
	switch method {
	case "declare":
		return nil, c.Declare(ctx, a.calendarDefinition())
	case "describe":
		info, err := c.Describe(ctx)
		return calendarInfo(info), err
	case "preview":
		options := dwell.CalendarPreviewOptions{Count: take[uint32](a, "count"), WorkingTime: a.duration("working_time")}
		if start := take[*int64](a, "start_at"); start != nil {
			options.StartAt = time.UnixMilli(*start)
		}

		preview, err := c.Preview(ctx, options)
		openings := []object{}
		for _, opening := range preview.Openings {
			openings = append(openings, object{"start": optionalMillis(opening.Start), "end": optionalMillis(opening.End)})
		}
		return object{"open": preview.Open, "due_at": optionalMillis(preview.DueAt), "openings": openings}, err
	case "delete":
		return nil, c.Delete(ctx)
	}
	return nil, unsupported(method)
}

func (a arguments) calendarDefinition() dwell.CalendarDefinition {
	definition := dwell.CalendarDefinition{
		TimeZone: a.text("time_zone"),
		Version:  take[uint32](a, "version"),
		Dates:    take[[]dwell.DateEntry](a, "dates"),
	}
	for _, weekly := range take[[]arguments](a, "weekly") {
		period := dwell.WeeklyPeriod{Start: weekly.text("start"), End: weekly.text("end")}
		for _, day := range take[[]string](weekly, "days") {
			period.Days = append(period.Days, time.Weekday(slices.Index(weekdays, day)))
		}
		definition.Weekly = append(definition.Weekly, period)
	}
	return definition
}
