//! Calendars, which tell messages, queues and schedules when work may happen.

use dwell_proto::v1;

use crate::client::{Client, PAGE};
use crate::connection::retry::Policy;
use crate::types::declared::Declared;
use crate::types::error::Error;

impl Client {
    /// Creates a calendar, or updates it if `version` is higher than the calendar's. Requires the configure permission
    /// on its name.
    ///
    /// A declaration with the same definition or a lower version has no effect. An update applies to queues and
    /// schedules, but published messages keep their due times.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use dwell_client::{CalendarDefinition, Client, DateEntry, Error, WeeklyPeriod};
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// let definition = CalendarDefinition {
    ///     time_zone: "Europe/Berlin".into(),
    ///     // Monday is 1.
    ///     weekly: vec![WeeklyPeriod { days: vec![1, 2, 3, 4, 5], start: "09:00".into(), end: "17:00".into() }],
    ///     dates: vec![DateEntry { date: "2027-12-24".into(), ..DateEntry::default() }],
    ///     last_year_covered: 2027,
    /// };
    /// client.declare_calendar("office", definition, 1).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// - [`Error::AlreadyExists`] if the calendar has the same version and a different definition.
    /// - [`Error::InvalidArgument`] if the name or the definition is invalid.
    pub async fn declare_calendar(
        &self,
        calendar: impl Into<String>,
        definition: v1::CalendarDefinition,
        version: u32,
    ) -> Result<Declared, Error> {
        let message = v1::DeclareCalendarRequest { calendar: calendar.into(), definition: Some(definition), version };
        let v1::DeclareCalendarResponse { created, warnings, updated, superseded } =
            self.core.call(Policy::DECLARE, message).await.result?;
        Ok(Declared { created, warnings, updated, superseded, push_secret: None })
    }

    /// Replaces a calendar's imported dates, which apply in addition to the declared ones and outlive declarations.
    /// Returns the calendar's warnings. Requires the configure permission on its name.
    ///
    /// # Errors
    ///
    /// - [`Error::NotFound`] if the calendar does not exist.
    /// - [`Error::AlreadyExists`] if it has other imported dates with this version or a higher one.
    /// - [`Error::InvalidArgument`] if a date is invalid, or the calendar would have too many.
    pub async fn import_dates(
        &self,
        calendar: impl Into<String>,
        imported: v1::ImportedDates,
    ) -> Result<Vec<String>, Error> {
        let message = v1::ImportDatesRequest { calendar: calendar.into(), imported: Some(imported) };
        Ok(self.core.call(Policy::DECLARE, message).await.result?.warnings)
    }

    /// Deletes a calendar.
    ///
    /// # Errors
    ///
    /// - [`Error::NotFound`] if the calendar does not exist.
    /// - [`Error::FailedPrecondition`] if a queue or a schedule names it.
    /// - [`Error::Unknown`] if a response was lost and the calendar no longer existed when the call was retried.
    pub async fn delete_calendar(&self, calendar: impl Into<String>) -> Result<(), Error> {
        let message = v1::DeleteCalendarRequest { calendar: calendar.into() };
        self.core.call(Policy::WRITE, message).await.deleted().map(drop)
    }

    /// Returns a calendar, with the queues and schedules that use it.
    ///
    /// # Errors
    ///
    /// Returns [`Error::NotFound`] if the calendar does not exist.
    pub async fn get_calendar(&self, calendar: impl Into<String>) -> Result<v1::GetCalendarResponse, Error> {
        self.read(v1::GetCalendarRequest { calendar: calendar.into() }).await
    }

    /// Returns all calendars whose names start with `prefix`, sorted by name.
    pub async fn list_calendars(&self, prefix: impl Into<String>) -> Result<Vec<v1::Calendar>, Error> {
        let prefix: String = prefix.into();
        let request = |page_token| v1::ListCalendarsRequest { prefix: prefix.clone(), page_size: PAGE, page_token };
        self.read_pages(request, |page| (page.calendars, page.next_page_token)).await
    }

    /// Returns the next openings of a calendar or of a definition, and the due time that a delay results in.
    ///
    /// # Errors
    ///
    /// - [`Error::NotFound`] if the calendar does not exist.
    /// - [`Error::InvalidArgument`] if the definition, the time zone or the delay is invalid.
    pub async fn preview_calendar(
        &self,
        request: v1::PreviewCalendarRequest,
    ) -> Result<v1::PreviewCalendarResponse, Error> {
        self.read(request).await
    }
}
