package dwell

import (
	"time"

	pb "dwell.example/dwell/dwellv1"
)

// CalendarDefinition describes the times at which a calendar is open.
type CalendarDefinition struct {
	// TimeZone is an IANA time zone, such as "Europe/Vienna". Defaults to UTC.
	TimeZone string
	// Weekly lists the periods of a normal week. It is required.
	Weekly []WeeklyPeriod
	// Dates lists the holidays, half days and extra working days.
	Dates []DateEntry
	// LastYearCovered is the last year for which Dates is complete, or 0. A warning starts 90 days before it ends.
	LastYearCovered uint32
	// Version must be raised to change the calendar. A lower version than the calendar's changes nothing.
	Version uint32
}

// WeeklyPeriod is a period that starts on the same days of every week.
type WeeklyPeriod struct {
	// Days lists the days on which the period starts.
	Days []time.Weekday
	// Start and End are times such as "09:00". End can be "24:00". If it is before Start, it is on the next day.
	Start, End string
}

// DateEntry has the hours of one date, which replace the weekly ones from 00:00 to 24:00.
type DateEntry struct {
	// Date has the format [time.DateOnly], such as "2027-12-24".
	Date string
	// Periods lists the open periods. A holiday has none.
	Periods []DatePeriod
	// Name is a label for people, such as the name of the holiday.
	Name string
}

// DatePeriod is a period within one date.
type DatePeriod struct {
	// Start and End are times such as "09:00". End is after Start, and can be "24:00".
	Start, End string
}

func (d CalendarDefinition) toProto() *pb.CalendarDefinition {
	definition := &pb.CalendarDefinition{TimeZone: d.TimeZone, LastYearCovered: d.LastYearCovered}
	for _, period := range d.Weekly {
		weekly := &pb.WeeklyPeriod{Start: period.Start, End: period.End}
		for _, day := range period.Days {
			weekly.Days = append(weekly.Days, enumValue[pb.Weekday]("WEEKDAY_", day.String()))
		}
		definition.Weekly = append(definition.Weekly, weekly)
	}

	for _, entry := range d.Dates {
		date := &pb.DateEntry{Date: entry.Date, Name: entry.Name}
		for _, period := range entry.Periods {
			date.Periods = append(date.Periods, &pb.DatePeriod{Start: period.Start, End: period.End})
		}
		definition.Dates = append(definition.Dates, date)
	}
	return definition
}

func calendarDefinitionOf(calendar *pb.Calendar) CalendarDefinition {
	stored := calendar.GetDefinition()
	d := CalendarDefinition{TimeZone: stored.GetTimeZone(), LastYearCovered: stored.GetLastYearCovered(), Version: calendar.GetVersion()}
	for _, weekly := range stored.GetWeekly() {
		period := WeeklyPeriod{Start: weekly.GetStart(), End: weekly.GetEnd()}
		for _, day := range weekly.GetDays() {
			// Sunday is 7 in the API, and 0 in Go.
			period.Days = append(period.Days, time.Weekday(day%7))
		}
		d.Weekly = append(d.Weekly, period)
	}

	for _, date := range stored.GetDates() {
		entry := DateEntry{Date: date.GetDate(), Name: date.GetName()}
		for _, period := range date.GetPeriods() {
			entry.Periods = append(entry.Periods, DatePeriod{Start: period.GetStart(), End: period.GetEnd()})
		}
		d.Dates = append(d.Dates, entry)
	}
	return d
}
