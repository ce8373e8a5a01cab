//! Converts the rows of a 0.3.0 backup to the current format.
//!
//! The state machine has one set of rules, and knows nothing of this module. A restore first loads the old rows
//! unchanged, and then rewrites them here into a state that the current rules could have produced. Protobuf field numbers
//! were kept, so most rows are valid as they are.
//!
//! The result depends only on the rows, so all members of a restored cluster get the same data.

mod change;
mod rows;
mod users;
mod queues;
mod indexes;
mod held;
mod tickets;

pub use self::change::Change;
use self::rows::Rows;
use crate::command::COMMAND_FORMAT;
use crate::record::MetaRecord;
use crate::store::{ReadExt, Store, StoreError, Table, WriteExt, key};

/// The tag of 0.3.0's table of exclusions, which no longer exists.
const EXCLUSIONS_TAG: u8 = 38;

/// Returns the table into which a row of 0.3.0 must be loaded, given the tag of its own table.
pub fn table_for_conversion(tag: u8) -> Option<Table> {
    match tag {
        EXCLUSIONS_TAG => Some(held::EXCLUSIONS),
        _ => Table::ALL.into_iter().find(|table| *table as u8 == tag && *table <= Table::Positions),
    }
}

/// Converts all rows of one namespace in place, and returns what has changed its meaning.
///
/// `commit` is called after every few rows, so that the store need not keep its writes in memory. The conversion itself
/// needs memory for each queue, but not for each message.
///
/// # Errors
/// Fails if a row cannot be read, or if `commit` fails. The store must then be discarded.
pub fn convert<S: Store, E: From<StoreError>>(
    store: &mut S,
    commit: &mut dyn FnMut(&mut S) -> Result<(), E>,
) -> Result<Vec<Change>, E> {
    let Some(meta) = store.get_record::<MetaRecord>(Table::Meta, key::META)? else { return Ok(Vec::new()) };
    let now_ms = meta.now_ms;
    store.put_record(Table::Meta, key::META, &MetaRecord { command_format: COMMAND_FORMAT, ..meta });

    // These steps make the rows loadable.
    let rows = &mut Rows { store, commit };
    let mut changes = users::convert(rows, now_ms)?;
    changes.extend(queues::convert(rows)?);
    indexes::page_due_counts(rows)?;
    indexes::convert_versions(rows)?;
    let contents = indexes::index_messages(rows)?;

    queues::close_paused(rows)?;
    changes.extend(held::convert(rows)?);
    tickets::convert(rows, &contents.with_arrivals)?;
    changes.extend(queues::unlisted_push_headers(rows, contents.push_headers)?);

    rows.commit()?;
    Ok(changes)
}
