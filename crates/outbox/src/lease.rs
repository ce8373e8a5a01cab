//! The lease that makes one relay active. It is part of the journal, so it needs no session.

use std::time::Duration;

use crate::error::Error;
use crate::schema::VERSION;
use crate::session::{Session, Statement};

/// The time after its last renewal at which another relay can take a lease over.
pub(crate) const LEASE_DURATION: Duration = Duration::from_secs(10);

/// A condition that finds the journal's row through the end of its index.
pub(crate) const IS_CURRENT: &str = "revision = (SELECT max(revision) FROM outbox_journal)";

/// A statement that keeps two relays from each creating the journal's row.
pub(crate) const LOCK_JOURNAL: &str =
    "SELECT pg_advisory_xact_lock(hashtext('dwell outbox'), 'outbox_journal'::regclass::integer)::text";

/// One tenure of a relay. The statements of an earlier tenure have no effect, even if the same process sent them.
#[derive(Clone)]
pub(crate) struct Lease(String);

impl Lease {
    /// Takes the lease if it is free, has expired, or is `previous`. An empty journal gets a new producer.
    pub async fn acquire(session: &Session, previous: Option<&Lease>) -> Result<Option<Lease>, Error> {
        let create = "INSERT INTO outbox_journal (producer_id) SELECT 'outbox-' || gen_random_uuid()
            WHERE (SELECT max(revision) FROM outbox_journal) IS NULL";
        let take = format!(
            "UPDATE outbox_journal SET revision = DEFAULT, lease_id = gen_random_uuid(), lease_expires_at = {}
            WHERE {IS_CURRENT} AND (lease_expires_at IS NULL OR lease_expires_at < clock_timestamp() OR lease_id = $1)
            RETURNING lease_id",
            expiry()
        );
        let take = Statement::new(take).bind(previous.map(Lease::id));
        let taken = session.transact(vec![Statement::new(LOCK_JOURNAL), Statement::new(create), take]).await?;
        Ok(taken.first().map(|row| row.try_get(0)).transpose()?.map(Lease))
    }

    /// Returns the value of the journal's column `lease_id`.
    pub fn id(&self) -> String {
        self.0.clone()
    }

    /// Extends the lease, or fails if it has been lost.
    pub async fn renew(&self, session: &Session) -> Result<(), Error> {
        self.set_expiry(session, &expiry()).await
    }

    /// Lets another relay take over at once.
    pub async fn release(&self, session: &Session) -> Result<(), Error> {
        self.set_expiry(session, "NULL").await
    }

    /// Returns a statement that aborts its transaction if the lease has been lost, or the journal is not at `sequence`.
    pub fn fence(&self, sequence: Option<u64>) -> Statement {
        Statement::new(format!("SELECT outbox_fence($1, $2, {VERSION})::text"))
            .bind(self.id())
            .bind(sequence.map(u64::cast_signed))
    }

    async fn set_expiry(&self, session: &Session, expiry: &str) -> Result<(), Error> {
        let sql = format!(
            "UPDATE outbox_journal SET revision = DEFAULT, lease_expires_at = {expiry}
            WHERE {IS_CURRENT} AND lease_id = $1 RETURNING true"
        );
        session.query_one(Statement::new(sql).bind(self.id())).await.map(drop)
    }
}

fn expiry() -> String {
    format!("clock_timestamp() + interval '{} seconds'", LEASE_DURATION.as_secs())
}
