//! Which worker takes a held connection, and which one gives up connections after scaling out.
//!
//! Both favour newer workers, because a rolling deploy stops the older ones next.

use std::sync::Arc;

use super::{Plan, transitions::Successors};
use crate::worker::{choice, link::Link};

/// The worker for a connection that `from` has given up. `links` are sorted from old to new.
pub(crate) fn successor<'a>(links: &'a [Arc<Link>], from: Option<&Link>) -> Option<&'a Arc<Link>> {
    // A standby takes connections only while it would also get new ones.
    let preferred = choice::choose(links.iter().map(Arc::as_ref), 0)?;
    let is_eligible = |link: &&Arc<Link>| !link.hello().standby || link.id() == preferred.id();
    let newest_first = links.iter().rev().filter(|link| link.can_resume() && !link.is_congested()).filter(is_eligible);
    let total: usize = links.iter().map(|link| link.connections()).sum();
    let share = total / newest_first.clone().count().max(1);
    let is_deploy = from.is_some_and(Link::is_stopping);
    let newest = newest_first.clone().find(|link| is_deploy && link.connections() < share + share / 4);
    newest.or_else(|| newest_first.min_by_key(|link| link.connections()))
}

pub(crate) fn successors(links: &[Arc<Link>]) -> Successors {
    let mut open = links.iter().filter(|link| link.is_open() && link.is_serving() && !link.is_replaced()).peekable();
    if successor(links, None).is_some() {
        Successors::Ready
    } else if open.peek().is_some() && open.all(|link| !link.hello().resume) {
        Successors::AfterReconnect
    } else {
        Successors::None
    }
}

/// The worker for a connection that moves for balance, or that a worker has refused.
///
/// After a refusal that is its old worker, or else the oldest one, which is least likely to run the same version.
pub(crate) fn planned<'a>(links: &'a [Arc<Link>], plan: &Plan) -> Option<&'a Arc<Link>> {
    let preferred = choice::choose(links.iter().map(Arc::as_ref), 0)?;
    let is_eligible = |link: &&Arc<Link>| !link.hello().standby || link.id() == preferred.id();
    let mut left = links.iter().filter(|it| it.can_resume() && !plan.refused_by.contains(&it.id())).filter(is_eligible);
    let mut named = plan.balance.into_iter().flat_map(|(from, to)| [to, from]);
    named.find_map(|id| left.clone().find(|link| link.id() == id)).or_else(|| left.next())
}

/// A worker that has clearly more connections than a newer one.
pub(crate) struct Surplus<'a> {
    pub(crate) from: &'a Arc<Link>,
    pub(crate) to: &'a Arc<Link>,
    pub(crate) connections: usize,
}

/// The largest surplus over a worker for which `may_receive` holds.
pub(crate) fn surplus(links: &[Arc<Link>], may_receive: impl Fn(&Link) -> bool) -> Option<Surplus<'_>> {
    let active = links.iter().filter(|link| link.can_resume() && !link.hello().standby);
    let to = active.clone().rev().filter(|link| may_receive(link)).min_by_key(|link| link.connections())?;
    let from = active.filter(|link| link.id() < to.id()).max_by_key(|link| link.connections())?;
    let difference = from.connections().saturating_sub(to.connections());
    (difference > (from.connections() / 10).max(1)).then_some(Surplus { from, to, connections: difference / 2 })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::worker::{command::Hello, link::LinkId};

    fn links(loads: &[usize]) -> Vec<Arc<Link>> {
        let link = |(id, load): (u64, &usize)| {
            let link = Link::new(LinkId(id), Hello { resume: true, window: 1, ..Hello::default() }, 0);
            link.duty().set_ready();
            (0..*load).for_each(|_| link.add_connection());
            Arc::new(link)
        };
        (0..).zip(loads).map(link).collect()
    }

    #[test]
    fn a_deploy_fills_the_newest_worker_first_but_not_far_beyond_its_share() {
        for (loads, expected) in [([30, 80, 90], 2), ([10, 60, 130], 1)] {
            let links = links(&loads);
            links[0].duty().set_stopping();
            assert_eq!(successor(&links, Some(&links[0])).unwrap().id(), LinkId(expected));
            assert_eq!(successor(&links, None).unwrap().id(), LinkId(1));
        }
    }

    #[test]
    fn a_refused_connection_returns_to_its_old_worker_or_goes_to_the_oldest() {
        let links = links(&[5, 9, 0]);
        let worker = |refused_by: &[u64]| {
            let refused_by = refused_by.iter().copied().map(LinkId).collect();
            planned(&links, &Plan { balance: Some((LinkId(1), LinkId(2))), refused_by, ..Plan::default() })
                .map(|link| link.id().0)
        };
        assert_eq!([&[][..], &[2], &[2, 1], &[2, 1, 0]].map(worker), [Some(2), Some(1), Some(0), None]);
    }

    #[test]
    fn load_moves_only_to_a_newer_worker_and_only_if_it_differs_clearly() {
        let surplus_of = |loads: &[usize]| surplus(&links(loads), |_| true).map(|it| (it.from.id().0, it.connections));
        assert_eq!(surplus_of(&[90, 100, 0]), Some((1, 50)));
        assert_eq!([&[0, 100], &[100, 95], &[1, 0]].map(|loads| surplus_of(loads)), [None; 3]);
    }
}
