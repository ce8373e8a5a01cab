//! The list of the jobs that have left a queue.

use std::cmp::Reverse;

use dwell_proto::v1::{FinishedJob, ListFinishedJobsRequest, ListFinishedJobsResponse};
use futures::future::try_join_all;
use tonic::Status;

use super::Coordinator;
use crate::error::invalid_token;

/// The character between the partitions' own tokens in a page token.
const SEPARATOR: &str = ",";
/// The token of a partition whose history has been read.
const EXHAUSTED: &str = "end";

impl Coordinator {
    /// Merges the newest jobs of all partitions. The page token has a position for each of them.
    pub async fn list_finished_jobs(
        &self,
        request: ListFinishedJobsRequest,
    ) -> Result<ListFinishedJobsResponse, Status> {
        let page_size = Self::page_size(request.page_size)?;
        let tokens: Vec<&str> = match request.page_token.as_str() {
            "" => vec![""; self.count()],
            token => token.split(SEPARATOR).collect(),
        };
        if tokens.len() != self.count() {
            return Err(invalid_token());
        }

        let read = async |partition: usize, size| self.finished_in(partition, &request, tokens[partition], size).await;
        let pages = try_join_all((0..self.count()).map(|partition| read(partition, page_size))).await?;

        // Only a partition can tell its position, so one that has returned too much is asked again.
        let shares = shares_of(&pages, page_size);
        let shortened = pages.into_iter().zip(shares).enumerate().map(async |(partition, (page, share))| match share {
            _ if share == page.jobs.len() => Ok(page),
            0 => Ok(ListFinishedJobsResponse { jobs: Vec::new(), next_page_token: tokens[partition].into(), ..page }),
            _ => read(partition, share).await,
        });
        Ok(merged(try_join_all(shortened).await?))
    }

    /// Reads one partition's page. Its next token is [`EXHAUSTED`] at the end, because an empty one means the start.
    async fn finished_in(
        &self,
        partition: usize,
        request: &ListFinishedJobsRequest,
        token: &str,
        page_size: usize,
    ) -> Result<ListFinishedJobsResponse, Status> {
        if token == EXHAUSTED {
            // Every page reports the period that the history covers.
            let request = ListFinishedJobsRequest { page_size: 1, page_token: String::new(), ..request.clone() };
            let page = self.call(partition, request).await?;
            return Ok(ListFinishedJobsResponse { jobs: Vec::new(), next_page_token: EXHAUSTED.into(), ..page });
        }

        let request =
            ListFinishedJobsRequest { page_size: page_size as u32, page_token: token.into(), ..request.clone() };
        let mut page = self.call(partition, request).await?;
        if page.next_page_token.is_empty() {
            page.next_page_token = EXHAUSTED.into();
        }
        Ok(page)
    }
}

/// Returns how many jobs of each page are among the newest `page_size`.
fn shares_of(pages: &[ListFinishedJobsResponse], page_size: usize) -> Vec<usize> {
    let mut shares = vec![0; pages.len()];
    for _ in 0..page_size {
        // The next job of a partition whose page is used up could be newer than any other.
        if pages.iter().zip(&shares).any(|(page, share)| *share == page.jobs.len() && page.next_page_token != EXHAUSTED)
        {
            break;
        }

        let candidates =
            pages.iter().zip(&mut shares).filter_map(|(page, share)| Some((page.jobs.get(*share)?, share)));
        let Some((_, share)) = candidates.max_by_key(|(job, _)| finished_at_ms(job)) else { break };
        *share += 1;
    }
    shares
}

fn merged(pages: Vec<ListFinishedJobsResponse>) -> ListFinishedJobsResponse {
    let tokens: Vec<&str> = pages.iter().map(|page| page.next_page_token.as_str()).collect();
    let is_last = tokens.iter().all(|token| *token == EXHAUSTED);
    let mut total = ListFinishedJobsResponse {
        next_page_token: if is_last { String::new() } else { tokens.join(SEPARATOR) },
        enabled: pages.iter().all(|page| page.enabled),
        all_messages: pages.iter().all(|page| page.all_messages),
        complete: pages.iter().all(|page| page.complete),
        since_ms: pages.iter().map(|page| page.since_ms).max().unwrap_or(0),
        jobs: pages.into_iter().flat_map(|page| page.jobs).collect(),
    };
    total.jobs.sort_by_key(|job| Reverse(finished_at_ms(job)));
    total
}

fn finished_at_ms(job: &FinishedJob) -> i64 {
    job.ending.as_ref().map_or(0, |ending| ending.at_ms)
}

#[cfg(test)]
mod tests {
    use dwell_proto::v1::HistoryEvent;

    use super::*;

    fn page(times_ms: &[i64], next_page_token: &str) -> ListFinishedJobsResponse {
        let job =
            |&at_ms| FinishedJob { ending: Some(HistoryEvent { at_ms, ..Default::default() }), ..Default::default() };
        let jobs = times_ms.iter().map(job).collect();
        ListFinishedJobsResponse { jobs, next_page_token: next_page_token.into(), ..Default::default() }
    }

    #[test]
    fn a_page_ends_where_a_partition_could_have_a_newer_job() {
        let other = page(&[8, 6, 4], EXHAUSTED);
        assert_eq!(shares_of(&[page(&[9, 7], EXHAUSTED), other.clone()], 4), [2, 2]);
        assert_eq!(shares_of(&[page(&[9, 7], "more"), other.clone()], 4), [2, 1]);
        assert_eq!(shares_of(&[page(&[], "more"), other], 4), [0, 0]);
    }
}
