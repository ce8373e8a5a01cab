//! Pages of messages, for browsing and for exports.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};

use bytes::Buf as _;
use dwell_proto::v1::{self, MessageState};
use futures::future::try_join_all;
use prost::Message as _;
use tonic::Status;

use super::Coordinator;
use crate::error::invalid_token;

/// The size after which a page ends, as in each partition.
const PAGE_BYTES_MAX: u64 = 2 * 1024 * 1024;

/// The position of a listing.
#[derive(prost::Message)]
struct PageToken {
    /// The page token of each partition that may have more messages.
    #[prost(btree_map = "uint32, bytes", tag = "1")]
    partitions: BTreeMap<u32, Vec<u8>>,
}

/// A message's place in a listing: its priority, its due time and its sequence number, as far as they matter in its state.
type Place = (Reverse<u32>, i64, u64);

/// The outline of a partition's next page.
struct Preview {
    partition: u32,
    /// The place and the size of each message that has not been chosen.
    messages: VecDeque<(Place, u64)>,
    chosen: u32,
    next_token: Vec<u8>,
}

impl Coordinator {
    /// Merges the pages of all partitions.
    ///
    /// A partition's token can continue only after the end of a page. A preview therefore finds out how many messages each
    /// partition contributes, and a second request reads exactly those.
    pub async fn browse(&self, request: v1::BrowseMessagesRequest) -> Result<v1::BrowseMessagesResponse, Status> {
        let page_size = Self::page_size(request.page_size)?;
        let mut tokens = self.tokens_in(&request.page_token)?;
        let continuing =
            |token: &[u8]| v1::BrowseMessagesRequest { page_token: token.to_vec().into(), ..request.clone() };

        let previews = tokens.iter().map(|(partition, token)| self.preview(*partition, continuing(token)));
        let mut previews = try_join_all(previews).await?;
        for empty in previews.iter().filter(|preview| preview.messages.is_empty()) {
            tokens.remove(&empty.partition);
            tokens.extend((!empty.next_token.is_empty()).then(|| (empty.partition, empty.next_token.clone())));
        }
        choose(&mut previews, page_size);

        previews.retain(|preview| preview.chosen > 0);
        let parts = previews.iter().map(|Preview { partition, chosen, .. }| {
            (*partition as usize, v1::BrowseMessagesRequest { page_size: *chosen, ..continuing(&tokens[partition]) })
        });
        let pages = self.call_each(Vec::from_iter(parts)).await;

        let mut messages = Vec::new();
        for (preview, page) in previews.iter().zip(pages) {
            let page = page?;
            messages.extend(page.messages);
            tokens.remove(&preview.partition);
            tokens.extend((!page.next_page_token.is_empty()).then(|| (preview.partition, page.next_page_token.into())));
        }
        messages.sort_by_key(place_of);
        let next_page_token = PageToken { partitions: tokens }.encode_to_vec().into();
        Ok(v1::BrowseMessagesResponse { messages, next_page_token })
    }

    /// Returns the pages of each partition in turn. The first byte of a page token is the partition.
    pub async fn export(&self, mut request: v1::ExportMessagesRequest) -> Result<v1::ExportMessagesResponse, Status> {
        let mut partition = request.page_token.try_get_u8().map_or(0, usize::from);
        if partition >= self.count() {
            return Err(invalid_token());
        }

        loop {
            let mut page = self.call(partition, request.clone()).await?;
            partition += usize::from(page.next_page_token.is_empty());
            if partition == self.count() {
                return Ok(page);
            }
            if !page.next_page_token.is_empty() || !page.messages.is_empty() {
                page.next_page_token = [&[partition as u8][..], &page.next_page_token].concat().into();
                return Ok(page);
            }
            request.page_token.clear();
        }
    }

    fn tokens_in(&self, page_token: &[u8]) -> Result<BTreeMap<u32, Vec<u8>>, Status> {
        let count = self.count() as u32;
        if page_token.is_empty() {
            return Ok((0..count).map(|partition| (partition, Vec::new())).collect());
        }
        let tokens = PageToken::decode(page_token).map_err(|_| invalid_token())?.partitions;
        let is_valid = tokens.last_key_value().is_some_and(|(last, _)| *last < count);
        if is_valid { Ok(tokens) } else { Err(invalid_token()) }
    }

    async fn preview(&self, partition: u32, request: v1::BrowseMessagesRequest) -> Result<Preview, Status> {
        let with_bodies = request.with_bodies;
        let page = self.call(partition as usize, v1::BrowseMessagesRequest { with_bodies: false, ..request }).await?;
        let size_of = |it: &v1::StoredMessage| it.encoded_len() as u64 + if with_bodies { it.body_bytes } else { 0 };
        let messages = page.messages.iter().map(|message| (place_of(message), size_of(message))).collect();
        Ok(Preview { partition, messages, chosen: 0, next_token: page.next_page_token.into() })
    }
}

/// Chooses the first messages, until the page is full or an unseen message could be the next.
fn choose(previews: &mut [Preview], page_size: usize) {
    let mut bytes = 0;
    for _ in 0..page_size {
        let is_blind = previews.iter().any(|preview| preview.messages.is_empty() && !preview.next_token.is_empty());
        if is_blind || bytes >= PAGE_BYTES_MAX {
            return;
        }

        let remaining = previews.iter_mut().filter(|preview| !preview.messages.is_empty());
        let Some(first) = remaining.min_by_key(|preview| preview.messages[0].0) else { return };
        bytes += first.messages.pop_front().map_or(0, |(_, size)| size);
        first.chosen += 1;
    }
}

fn place_of(message: &v1::StoredMessage) -> Place {
    let sequence = message.handle.as_ref().map_or(0, |handle| handle.sequence);
    let priority = message.message.as_ref().map_or(0, |content| content.priority);
    match message.state() {
        MessageState::Ready => (Reverse(priority), message.due_at_ms, sequence),
        MessageState::Scheduled => (Reverse(0), message.due_at_ms, sequence),
        _ => (Reverse(0), 0, sequence),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns how many messages each partition contributes. A page is its due times, and whether another follows.
    fn chosen(pages: [(&[i64], bool); 2], size: u64, page_size: usize) -> [u32; 2] {
        let mut previews = pages.map(|(due_times, has_more)| Preview {
            partition: 0,
            messages: due_times.iter().map(|due_ms| ((Reverse(0), *due_ms, 0), size)).collect(),
            chosen: 0,
            next_token: vec![1; usize::from(has_more)],
        });
        choose(&mut previews, page_size);
        previews.map(|preview| preview.chosen)
    }

    #[test]
    fn a_page_ends_when_it_is_full_or_an_unseen_message_could_be_next() {
        assert_eq!(chosen([(&[1, 4], false), (&[2, 3, 5], false)], 1, 10), [2, 3]);
        assert_eq!(chosen([(&[1, 4], false), (&[2, 3, 5], false)], 1, 3), [1, 2]);
        assert_eq!(chosen([(&[1, 4], false), (&[2, 3, 5], false)], PAGE_BYTES_MAX / 2, 10), [1, 1]);
        assert_eq!(chosen([(&[1, 4], true), (&[2, 3, 5], false)], 1, 10), [2, 2]);
        assert_eq!(chosen([(&[], true), (&[2, 3, 5], false)], 1, 10), [0, 0]);
    }
}
