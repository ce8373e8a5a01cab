//! Pagination for list requests.

use crate::broker::error::Invalid;

/// The size in bytes at which a page of results is considered full.
const PAGE_BYTES_MAX: usize = 1024 * 1024;

/// One page of results for a list request.
pub struct Page<T> {
    pub items: Vec<T>,
    has_more: bool,
}

impl<T> Page<T> {
    /// Creates a page from the first `page_size` items. If there are more items than that, sets `has_more`.
    pub fn new(mut items: Vec<T>, page_size: usize) -> Page<T> {
        let has_more = items.len() > page_size;
        items.truncate(page_size);
        Page { items, has_more }
    }

    /// Like [`Self::new`], but also stops adding items once the page size reaches [`PAGE_BYTES_MAX`].
    pub fn limited_by_size(
        all: impl IntoIterator<Item = T>,
        page_size: usize,
        bytes_of: impl Fn(&T) -> usize,
    ) -> Page<T> {
        let mut items = Vec::new();
        let mut bytes = 0;
        for item in all {
            if items.len() == page_size || bytes >= PAGE_BYTES_MAX {
                return Page { items, has_more: true };
            }
            bytes += bytes_of(&item);
            items.push(item);
        }
        Page { items, has_more: false }
    }

    /// Returns the last item on this page, or `None` if there are no more pages.
    pub fn last(&self) -> Option<&T> {
        self.items.last().filter(|_| self.has_more)
    }
}

/// Converts a page token to the name of the last item on the previous page. Returns `None` if the token is empty.
pub fn after(page_token: String) -> Option<String> {
    (!page_token.is_empty()).then_some(page_token)
}

/// Returns the error for a page token that the server did not issue.
pub fn invalid_token() -> Invalid {
    Invalid { field: "page_token".into(), problem: "must be the `next_page_token` of an earlier response".into() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_has_a_cursor_if_more_items_remain() {
        let page = Page::new(vec![1, 2, 3], 2);
        assert_eq!((&page.items[..], page.last()), (&[1, 2][..], Some(&2)));
        let page = Page::new(vec![1, 2], 2);
        assert_eq!((&page.items[..], page.last()), (&[1, 2][..], None));
    }

    #[test]
    fn a_page_of_large_items_ends_early_but_is_never_empty() {
        let page = |page_size, bytes| Page::limited_by_size(vec![1, 2, 3], page_size, move |_| bytes);
        assert_eq!((page(2, 1).items, page(2, 1).last()), (vec![1, 2], Some(&2)));
        assert_eq!((page(3, PAGE_BYTES_MAX / 2).items, page(3, PAGE_BYTES_MAX / 2).last()), (vec![1, 2], Some(&2)));
        assert_eq!((page(3, usize::MAX / 4).items, page(3, usize::MAX / 4).last()), (vec![1], Some(&1)));
        assert_eq!((page(3, 1).items, page(3, 1).last()), (vec![1, 2, 3], None));
    }
}
