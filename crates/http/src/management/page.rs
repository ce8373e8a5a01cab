//! Numbered pages of queues.

use futures::{StreamExt as _, TryStreamExt as _};
use serde::Serialize;

use super::name_filter::NameFilter;
use super::queue::Queue;
use super::scope::Scope;
use crate::problem::{Problem, Result};

pub const PAGE_SIZE_DEFAULT: usize = 100;
pub const PAGE_SIZE_MAX: usize = 500;
/// The number of queues that are filtered at once.
const BATCH_SIZE: usize = 250;

#[derive(Default, Serialize)]
pub struct Page {
    pub items: Vec<Queue>,
    page: usize,
    page_size: usize,
    page_count: usize,
    item_count: usize,
    filtered_count: usize,
    total_count: usize,
}

impl Page {
    /// Counts all queues in `scope`, and keeps only those on the requested page.
    pub async fn read(scope: &Scope, filter: &mut NameFilter, number: usize, size: usize) -> Result<Page> {
        if number == 0 || !(1..=PAGE_SIZE_MAX).contains(&size) {
            let detail = format!("`page` must be at least 1, and `page_size` must be between 1 and {PAGE_SIZE_MAX}");
            return Err(Problem::invalid(detail));
        }
        let mut page = Page { page: number, page_size: size, ..Page::default() };
        let mut batches = scope.queues().try_chunks(BATCH_SIZE);
        while let Some(batch) = batches.next().await {
            let batch = batch.map_err(|error| error.1)?;
            page.total_count += batch.len();
            for entry in filter.apply(batch).await? {
                if page.filtered_count / size + 1 == number {
                    page.items.push(Queue::new(entry));
                }
                page.filtered_count += 1;
            }
        }
        if page.items.is_empty() && number > 1 {
            return Err(Problem::invalid("page_out_of_range"));
        }
        Ok(Page { page_count: page.filtered_count.div_ceil(size), item_count: page.items.len(), ..page })
    }
}
