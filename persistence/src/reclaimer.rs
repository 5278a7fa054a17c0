//! The thread that frees space (by expiry, compaction and eviction) and saves checkpoints, including the last one at a
//! stop. It also checks the segments for damage (`scrub`), and overwrites deleted records (`erasure`).
//!
//! Invariant: a full store frees space in this order:
//! 1. It deletes the damaged stores that were set aside (quarantined).
//! 2. It compacts away the records that have already left the index.
//! 3. It removes the records that are beyond their room's retention.
//! 4. If it is in memory, it shortens the largest rooms that `Retention::is_expendable` selects.
//! 5. It evicts its oldest records.

use std::time::Duration;

use crate::{
    budget::Trigger,
    clock::{self, ExpiryClock},
    compaction,
    erasure::Erasure,
    error::Fault,
    index::Removal,
    queue::Stop,
    scrub::Scrub,
    session::Session,
    trimmer::{self, Trimmer},
    volume::{CATALOG_FREE_BYTES, WRITE_FREE_BYTES},
};

/// How often the free space is checked and the gauges are updated.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How often a stopping store checks whether its queue is empty.
const DRAIN_POLL: Duration = Duration::from_millis(5);

/// Runs until the session fails, or until the store is stopped and its last checkpoint is saved.
pub(crate) fn run(session: &Session) -> Result<(), Fault> {
    let (queue, disk) = (session.queue(), session.disk());
    let interval = disk.budget().sweep_interval();
    let mut next_sweep = clock::now() + interval;
    let (mut sweep, mut trimmer) = (None, Trimmer::default());
    let (mut scrub, mut erasure) = (Scrub::new(clock::now()), Erasure::default());
    let mut expiry_clock = ExpiryClock::new(session.now_ms(), clock::now());
    loop {
        let seen = queue.signals.reclaimer.count();
        let (free, stop) = (session.check_free_space()?, queue.stopping());
        match stop {
            Some(stop) if queue.is_drained() && free >= CATALOG_FREE_BYTES => {
                return finish(session, stop, free - CATALOG_FREE_BYTES);
            }
            Some(_) if free < WRITE_FREE_BYTES => return Err(Fault::Full),
            Some(_) | None => {}
        }
        let now_ms = expiry_clock.advance(session.now_ms(), clock::now());
        if clock::now() >= next_sweep {
            next_sweep = clock::now() + interval;
            disk.check_files()?;
            if let Some(retention) = queue.retention() {
                disk.retain_for(retention.longest_ttl());
                trimmer.remove_deleted(disk, &*retention)?;
                if disk.sweeps_rooms() {
                    trimmer::sweep_rooms(disk, &*retention, now_ms)?;
                }
            }
            disk.expire(now_ms)?;
            if free >= CATALOG_FREE_BYTES {
                erasure.begin(session)?;
            }
            sweep = Some(Trigger::Sweep { before: disk.index()?.segments().next_id(), now_ms });
        }
        session.report_damage(scrub.step(disk, clock::now())?);
        if let Some(spare) = free.checked_sub(CATALOG_FREE_BYTES) {
            erasure.step(session)?;
            if reclaim(session, Trigger::Damage, spare)? || relieve_pressure(session, &mut trimmer, spare, now_ms)? {
                continue;
            }
            if let Some(trigger) = sweep
                && reclaim(session, trigger, spare)?
            {
                continue;
            }
            if sweep.take().is_some() || disk.is_checkpoint_due() {
                session.checkpoint(false)?;
            }
            if erasure.is_running() {
                continue;
            }
        }
        session.update_gauges()?;
        let until_due = next_sweep.min(scrub.due()).saturating_duration_since(clock::now());
        queue.signals.reclaimer.wait(seen, if stop.is_some() { DRAIN_POLL } else { until_due.min(CHECK_INTERVAL) });
    }
}

/// Takes one step towards freeing the slack of a full store. Returns false if there is nothing to do.
fn relieve_pressure(session: &Session, trimmer: &mut Trimmer, spare: u64, now_ms: u64) -> Result<bool, Fault> {
    let disk = session.disk();
    let shortfall = disk.space()?.shortfall(session.demand());
    if shortfall == 0 {
        return Ok(false);
    }
    if disk.has_quarantine() {
        disk.delete_quarantine();
        session.queue().signals.writer.notify();
        return Ok(true);
    }
    // Bound the bytes to free in one step. Each step is followed by a checkpoint, so very small steps would be slow.
    let step = shortfall.clamp(disk.budget().reserve() / 2, disk.budget().reserve() * 2);
    let mut trim = || {
        let Some(retention) = session.queue().retention() else { return Ok(false) };
        Ok::<_, Fault>(
            trimmer.remove_unreadable(disk, &*retention, now_ms)?
                || (disk.is_in_memory() && trimmer.shorten_largest(disk, &*retention, step)?),
        )
    };
    Ok(reclaim(session, Trigger::Pressure, spare)? || trim()? || evict(session, step)?)
}

/// Compacts and deletes one round of segments. Returns false if none is worth it.
fn reclaim(session: &Session, trigger: Trigger, spare: u64) -> Result<bool, Fault> {
    let disk = session.disk();
    let mut index = disk.index()?;
    let victims = disk.budget().victims(index.segments(), trigger, spare);
    victims.iter().for_each(|id| index.segments_mut().seal(*id));
    drop(index);
    if victims.is_empty() {
        return Ok(false);
    }
    let damaged = || disk.index().map(|index| index.segments().damaged().len());
    let before = damaged()?;
    compaction::compact(disk, &victims)?;
    session.report_damage(damaged()?.saturating_sub(before));
    session.checkpoint(false)?;
    Ok(true)
}

/// Removes about `step` bytes of the oldest live records from the index. Returns false if there are none.
fn evict(session: &Session, step: u64) -> Result<bool, Fault> {
    let disk = session.disk();
    // A room loses records only from its start, so an old record stays if one that is newer than the cutoff precedes
    // it. Advance the cutoff until something is removed.
    for steps in 1.. {
        let Some(cutoff) = disk.index()?.cutoff_for(step.saturating_mul(steps)) else { break };
        if disk.trim(cutoff, session.now_ms(), Removal::Eviction)? > 0 {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Saves the last checkpoint. Broken segments are replaced first, while the index still describes their records.
fn finish(session: &Session, stop: Stop, spare: u64) -> Result<(), Fault> {
    session.disk().check_files()?;
    while reclaim(session, Trigger::Damage, spare)? {}
    session.checkpoint(stop == Stop::Close)
}
