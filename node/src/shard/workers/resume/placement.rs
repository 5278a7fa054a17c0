//! Which worker takes a held connection, and which one gives up connections after scaling out.
//!
//! Both favour newer workers, because a rolling deploy stops the older ones next.

use std::sync::Arc;

use crate::worker::link::{self, Link};

/// The worker for a connection that `from` has given up. `links` are sorted from old to new.
pub(crate) fn successor<'a>(links: &'a [Arc<Link>], from: Option<&Link>) -> Option<&'a Arc<Link>> {
    // A standby takes connections only while it would also get new ones.
    let preferred = link::choose(links.iter().map(Arc::as_ref), 0)?;
    let is_eligible = |link: &&Arc<Link>| !link.hello().standby || link.id() == preferred.id();
    let newest_first = links.iter().rev().filter(|link| link.can_resume() && !link.is_congested()).filter(is_eligible);
    let total: usize = links.iter().map(|link| link.connections()).sum();
    let share = total / newest_first.clone().count().max(1);
    let is_deploy = from.is_some_and(Link::is_stopping);
    let newest = newest_first.clone().find(|link| is_deploy && link.connections() < share + share / 4);
    newest.or_else(|| newest_first.min_by_key(|link| link.connections()))
}

/// The worker that has clearly more connections than a newer one, and how many it should give up.
pub(crate) fn surplus(links: &[Arc<Link>]) -> Option<(&Arc<Link>, usize)> {
    let active = links.iter().filter(|link| link.can_resume() && !link.hello().standby);
    let least = active.clone().rev().min_by_key(|link| link.connections())?;
    let most = active.filter(|link| link.id() < least.id()).max_by_key(|link| link.connections())?;
    let difference = most.connections().saturating_sub(least.connections());
    (difference > (most.connections() / 10).max(1)).then_some((most, difference / 2))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::worker::{command::Hello, link::LinkId};

    fn links(loads: &[usize]) -> Vec<Arc<Link>> {
        let link = |(id, load): (u64, &usize)| {
            let link = Link::new(LinkId(id), Hello { resume: true, window: 1, ..Hello::default() }, 0);
            link.set_ready();
            (0..*load).for_each(|_| link.add_connection());
            Arc::new(link)
        };
        (0..).zip(loads).map(link).collect()
    }

    #[test]
    fn a_deploy_fills_the_newest_worker_first_but_not_far_beyond_its_share() {
        for (loads, expected) in [([30, 80, 90], 2), ([10, 60, 130], 1)] {
            let links = links(&loads);
            links[0].set_stopping();
            assert_eq!(successor(&links, Some(&links[0])).unwrap().id(), LinkId(expected));
            assert_eq!(successor(&links, None).unwrap().id(), LinkId(1));
        }
    }

    #[test]
    fn load_moves_only_to_a_newer_worker_and_only_if_it_differs_clearly() {
        let surplus_of = |loads: &[usize]| surplus(&links(loads)).map(|(link, count)| (link.id().0, count));
        assert_eq!(surplus_of(&[90, 100, 0]), Some((1, 50)));
        assert_eq!([&[0, 100], &[100, 95], &[1, 0]].map(|loads| surplus_of(loads)), [None; 3]);
    }
}
