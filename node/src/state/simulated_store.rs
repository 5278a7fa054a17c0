//! The store handle of unit tests. The real store has threads, so a simulation gets a model that replies at once.

use std::{
    collections::BTreeMap,
    ops::{Deref, RangeInclusive},
    sync::{Arc, Mutex, MutexGuard},
};

use bytes::Bytes;
use persistence::{AppendError, Cursor, Page, Query, ReadError, Record, ScanPage};

use crate::runtime::simulated;

/// By slot, offset and room.
type Records = BTreeMap<(u16, u64, Bytes), Record>;

/// Has the methods of [`persistence::Store`] with which shards read and write.
#[derive(Clone)]
pub(crate) struct Store {
    real: persistence::Store,
    model: Option<Arc<Mutex<Records>>>,
}

impl Store {
    pub(crate) fn append(&self, records: Vec<Record>) -> Result<(), AppendError> {
        let Some(mut model) = self.model() else { return self.real.append(records) };
        model.extend(records.into_iter().map(|record| ((record.slot, record.n, record.room.clone()), record)));
        Ok(())
    }

    pub(crate) fn forget_range(
        &self,
        slot: u16,
        room: &[u8],
        offsets: &RangeInclusive<u64>,
    ) -> Result<(), AppendError> {
        let Some(mut model) = self.model() else { return self.real.forget_range(slot, room, offsets) };
        model.retain(|_, record| record.slot != slot || record.room != room || !offsets.contains(&record.n));
        Ok(())
    }

    pub(crate) fn forget_slot(&self, slot: u16) -> Result<(), AppendError> {
        let Some(mut model) = self.model() else { return self.real.forget_slot(slot) };
        model.retain(|_, record| record.slot != slot);
        Ok(())
    }

    /// Only a restart reads markers, and a simulated node restarts without its store.
    pub(crate) fn put_marker(&self, slot: u16, value: Bytes) -> Result<(), AppendError> {
        if self.model.is_some() { Ok(()) } else { self.real.put_marker(slot, value) }
    }

    pub(crate) fn confirm(&self, reply: impl FnOnce(bool) + Send + 'static) {
        if self.model.is_some() { reply(true) } else { self.real.confirm(reply) }
    }

    pub(crate) fn read(
        &self,
        query: Query,
        reply: impl FnOnce(Result<Page, ReadError>) + Send + 'static,
    ) -> Result<(), ReadError> {
        let Some(mut records) = self.records_after(query.slot, query.after) else {
            return self.real.read(query, reply);
        };
        records.retain(|record| record.room == query.room);
        records.drain(..records.len().saturating_sub(query.keep));
        records.retain(|record| record.n <= query.upto);
        let surplus = records.len().saturating_sub(query.limit);
        records.drain(..if query.newest { surplus } else { 0 });
        records.truncate(query.limit);
        reply(Ok(Page { records, more: surplus > 0, damaged: 0, trimmed_through: 0 }));
        Ok(())
    }

    pub(crate) fn scan_slot(
        &self,
        slot: u16,
        after: Cursor,
        max_bytes: usize,
        reply: impl FnOnce(Result<ScanPage, ReadError>) + Send + 'static,
    ) -> Result<(), ReadError> {
        let Some(records) = self.records_after(slot, after.into()) else {
            return self.real.scan_slot(slot, after, max_bytes, reply);
        };
        reply(Ok(ScanPage { records, ..ScanPage::default() }));
        Ok(())
    }

    fn records_after(&self, slot: u16, after: u64) -> Option<Vec<Record>> {
        let range = (slot, after.saturating_add(1), Bytes::new())..(slot + 1, 0, Bytes::new());
        Some(self.model()?.range(range).map(|(_, record)| record.clone()).collect())
    }

    fn model(&self) -> Option<MutexGuard<'_, Records>> {
        self.model.as_ref().map(|records| records.lock().unwrap())
    }
}

/// In a simulation the real store stays empty, and only reports its health.
impl Deref for Store {
    type Target = persistence::Store;

    fn deref(&self) -> &persistence::Store {
        &self.real
    }
}

impl From<persistence::Store> for Store {
    fn from(real: persistence::Store) -> Store {
        Store { real, model: simulated::now().map(|_| Arc::default()) }
    }
}

#[test]
fn the_model_reads_as_the_real_store_does() {
    let kind = persistence::Kind::Memory { retention: std::time::Duration::from_secs(3_600), max_bytes: 64 << 20 };
    let (real, rooms) = (persistence::open(kind, 1).unwrap().store, [Bytes::from("even"), Bytes::from("odd")]);
    let stores = [None, Some(Arc::default())].map(|model| Store { real: real.clone(), model });
    let record = |(n, room): (u64, &Bytes)| Record { slot: 1, room: room.clone(), n, time_ms: 1, body: room.clone() };
    for store in &stores {
        store.append((2..20).zip(rooms.iter().cycle()).map(record).collect()).unwrap();
        store.forget_range(1, &rooms[0], &(9..=11)).unwrap();
    }
    for case in 0..32_usize {
        let bit = |index: usize| case >> index & 1;
        let (after, upto, limit, keep) = ([0, 6][bit(0)], [14, 99][bit(1)], [2, 99][bit(2)], [4, 99][bit(3)]);
        let query =
            Query { slot: 1, room: rooms[0].clone(), after, upto, limit, keep, newest: bit(4) == 1, max_bytes: 999 };
        let [real, model] = stores.each_ref().map(|store| {
            let (to, page) = std::sync::mpsc::channel();
            store.read(query.clone(), move |page| to.send(page.unwrap()).unwrap()).unwrap();
            page.recv().map(|page| (page.records, page.more)).unwrap()
        });
        assert_eq!(model, real, "{query:?}");
    }
}
