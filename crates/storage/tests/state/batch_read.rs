//! Compares batched and paged reads with individual reads.

use bytes::Bytes;
use dwell_machine::{RowKey, Store, StoreRead, Table};

use crate::support::open;

const ROWS: u64 = 1000;

fn key(number: u64) -> RowKey {
    let queue = number / 800;
    [queue.to_be_bytes(), number.to_be_bytes()].concat()[..].into()
}

#[test]
fn a_batch_returns_the_same_values_as_individual_reads() {
    let directory = tempfile::tempdir().unwrap();
    let mut store = open(directory.path());
    let value = |number: u64| Bytes::from(number.to_be_bytes().repeat(if number == 601 { 1000 } else { 1 }));
    (0..ROWS).for_each(|number| store.put(Table::Messages, &key(number), value(number)));
    // The first two rounds leave tombstones in files, and the last one leaves them in the commit buffer.
    for deleted in [20..23, 200..400, 50..55] {
        store.commit(b"applied").unwrap();
        store.flush().unwrap();
        deleted.for_each(|number| store.delete(Table::Messages, &key(number)));
    }
    store.put(Table::Messages, &key(ROWS), value(ROWS));
    store.commit(b"applied").unwrap();

    let reader = store.reader();
    for (first, stride) in [0, 21, 250, 500, 995].into_iter().flat_map(|first| [1, 4, 40].map(|it| (first, it))) {
        let keys: Vec<_> = (first..ROWS + 10).rev().step_by(stride).chain([first, first]).map(key).collect();
        let expected: Vec<_> = keys.iter().map(|key| reader.get(Table::Messages, key).unwrap()).collect();
        assert_eq!(reader.get_many(Table::Messages, &keys).unwrap(), expected, "from {first} in steps of {stride}");
    }
}

#[test]
fn pages_are_bounded_and_together_equal_a_scan() {
    let directory = tempfile::tempdir().unwrap();
    let mut store = open(directory.path());
    let value = |number: u64| Bytes::from(vec![1; if number < 10 { 200_000 } else { 1 }]);
    (0..ROWS).for_each(|number| store.put(Table::Messages, &key(number), value(number)));
    store.commit(b"applied").unwrap();
    store.flush().unwrap();
    // The commit buffer holds more deletions than fit in a page.
    (100..700).for_each(|number| store.delete(Table::Messages, &key(number)));
    store.put(Table::Messages, &key(ROWS), value(ROWS));
    store.commit(b"applied").unwrap();

    let reader = store.reader();
    let end = key(ROWS + 1);
    let mut all = Vec::new();
    let mut next = Some(Vec::new());
    while let Some(from) = next {
        let (rows, last) = reader.scan_page(Table::Messages, &from, &end).unwrap();
        assert!(rows.iter().map(|(_, value)| value.size()).sum::<usize>() < 500_000);
        all.extend(rows);
        next = last.map(|last| [&last[..], &[0]].concat());
    }
    assert!(all == reader.scan(Table::Messages, &[], &end, usize::MAX).unwrap());
}
