//! Tests exporting a state store as chunks, and importing them.

use std::ops::Range;

use bytes::Bytes;
use dwell_machine::{StateDigest, Store, Table};
use dwell_storage::state::{CHUNK_BYTES_MAX, ExportStart, StateError, StateStore, import_chunk};
use tempfile::tempdir;

use crate::support::{export, open};

fn digest(store: &StateStore) -> StateDigest {
    store.digester().digest(|| (), || true).unwrap().unwrap()
}

fn publish(store: &mut StateStore, numbers: Range<u32>) {
    for number in numbers {
        store.insert(Table::Messages, &number.to_be_bytes(), Bytes::from(vec![number as u8; 2000]));
    }
    store.commit(b"position").unwrap();
}

#[test]
fn an_imported_store_has_the_same_rows_and_exports_the_same_chunks() {
    let from = tempdir().unwrap();
    let to = tempdir().unwrap();
    let mut store = open(from.path());
    let mut copy = open(to.path());
    for table in Table::ALL {
        for key in [&[][..], &[0], &[0xff; 200]] {
            store.insert(table, key, Bytes::from(vec![table as u8; key.len()]));
        }
    }
    store.commit(b"position").unwrap();
    assert_eq!(export(&store).unwrap().len(), 1, "small tables share a chunk");
    store.insert(Table::Messages, b"large", Bytes::from(vec![1; CHUNK_BYTES_MAX]));
    publish(&mut store, 0..2000);
    store.flush().unwrap();

    let chunks = export(&store).unwrap();
    assert!(chunks.iter().all(|chunk| chunk.len() < CHUNK_BYTES_MAX + 64), "the large row has its own chunk");
    for chunk in chunks.iter().rev() {
        import_chunk(&mut copy, chunk).unwrap();
        copy.commit(b"another position").unwrap();
    }
    assert_eq!(digest(&copy), digest(&store));
    assert!(export(&copy).unwrap() == chunks);
}

#[test]
fn a_change_affects_only_nearby_chunks() {
    let directory = tempdir().unwrap();
    let mut store = open(directory.path());
    publish(&mut store, 0..8000);
    let before = export(&store).unwrap();
    let new_bytes = |store: &StateStore| -> usize {
        export(store).unwrap().iter().filter(|chunk| !before.contains(chunk)).map(Bytes::len).sum()
    };

    store.put(Table::Meta, b"clock", Bytes::from_static(b"later"));
    store.commit(b"later").unwrap();
    assert!((1..32 << 10).contains(&new_bytes(&store)));

    (0..10_u32).for_each(|number| store.delete(Table::Messages, &number.to_be_bytes()));
    publish(&mut store, 8000..8010);
    assert!(new_bytes(&store) < 3 * CHUNK_BYTES_MAX);
}

#[test]
fn an_export_has_neither_deleted_rows_nor_later_commits() {
    let directory = tempdir().unwrap();
    let mut store = open(directory.path());
    publish(&mut store, 0..1);
    let expected = export(&store).unwrap();
    publish(&mut store, 1..2);
    store.flush().unwrap();
    store.delete(Table::Messages, &1_u32.to_be_bytes());
    store.commit(b"deleted").unwrap();

    let reader = store.reader();
    let mut chunks = Vec::new();
    let meanwhile = |start: ExportStart| {
        assert_eq!(start.applied, "deleted");
        publish(&mut store, 2..3);
        store.flush().unwrap();
    };
    let collect = |chunk| {
        chunks.push(chunk);
        Ok::<_, StateError>(())
    };
    reader.export(meanwhile, collect).unwrap();
    assert_eq!(chunks, expected);
}
