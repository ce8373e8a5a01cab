package dwell_test

import (
	"reflect"
	"testing"
	"time"

	"dwell.example/dwell"
)

func TestCalendarIsDeclaredPreviewedAndDeleted(t *testing.T) {
	ctx, server, jobs := setup(t)
	midnight := time.Date(time.Now().Year()+1, time.January, 1, 0, 0, 0, 0, time.UTC)
	halfDay := dwell.DateEntry{Date: midnight.Format(time.DateOnly), Periods: []dwell.DatePeriod{{Start: "09:00", End: "12:00"}}}
	daily := []time.Weekday{time.Monday, time.Tuesday, time.Wednesday, time.Thursday, time.Friday, time.Saturday, time.Sunday}
	definition := dwell.CalendarDefinition{
		TimeZone: "Europe/Berlin",
		Weekly:   []dwell.WeeklyPeriod{{Days: daily, Start: "09:00", End: "17:00"}},
		Dates:    []dwell.DateEntry{halfDay},
		Version:  1,
	}
	office := server.Client.Calendar("office")
	check(t, office.Declare(ctx, definition))
	equal(t, reflect.DeepEqual(must(office.Describe(ctx)).Definition, definition), true)

	preview := must(office.Preview(ctx, dwell.CalendarPreviewOptions{Count: 1, StartAt: midnight, WorkingTime: 4 * time.Hour}))
	equal(t, preview.Openings[0].End.Sub(midnight), 11*time.Hour)
	equal(t, preview.DueAt.Sub(midnight), 33*time.Hour)

	definition.Dates = nil
	wantError(t, office.Declare(ctx, definition), dwell.ErrAlreadyExists, "higher version")
	check(t, jobs.Update(ctx, dwell.Calendar(office.Name())))
	wantError(t, office.Delete(ctx), dwell.ErrFailedPrecondition, "office")
	check(t, jobs.Update(ctx, dwell.Calendar("")))
	check(t, office.Delete(ctx))
}

func TestPauseEndsAtATime(t *testing.T) {
	end := time.Now().Add(24 * time.Hour)
	ctx, _, jobs := setup(t, dwell.PausedUntil(end))
	equal(t, must(jobs.Describe(ctx)).OpensAt.UnixMilli(), end.UnixMilli())
	check(t, jobs.Update(ctx, dwell.PausedUntil(time.Time{})))
	equal(t, must(jobs.Describe(ctx)).OpensAt.IsZero(), true)
}
