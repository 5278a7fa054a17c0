//! Chooses among the workers for new connections.

use super::link::{Link, LinkId};

/// Chooses the worker for a new connection.
///
/// Equally loaded workers are taken in turn by `rotation`, so that nodes do not all prefer the same one. Standby
/// workers are ranked by id alone, so that all nodes do choose the same one.
pub(crate) fn choose<'a>(links: impl Iterator<Item = &'a Link>, rotation: usize) -> Option<&'a Link> {
    let eligible = links.filter(|link| link.is_open() && !link.is_foreign() && !link.is_replaced());
    let (serving, others): (Vec<_>, Vec<_>) = eligible.partition(|link| link.is_serving());
    let (standby, mut active): (Vec<_>, Vec<_>) = serving.into_iter().partition(|link| link.hello().standby);
    if active.is_empty() {
        // A starting worker may have handlers by the time that it replies.
        let starting = others.into_iter().find(|link| link.is_starting());
        return standby.into_iter().min_by_key(|link| &link.hello().id).or(starting);
    }
    active.sort_by_key(|link| &link.hello().id);
    let first = rotation % active.len();
    active.rotate_left(first);
    let is_unfit = |link: &Link| (link.is_starting(), !link.is_responsive(), link.admissions().has_had_its_share());
    active.into_iter().min_by_key(|link| (is_unfit(link), link.connections()))
}

/// Records that a new connection went to `chosen`.
pub(crate) fn note_choice<'a>(links: impl Iterator<Item = &'a Link> + Clone, chosen: LinkId) {
    let workers = links.clone().filter(|link| link.takes_new_clients() && !link.hello().standby).count();
    links.for_each(|link| link.admissions().note_turn(link.id() == chosen, workers));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        metrics::WorkerLinkEnd,
        worker::{admissions::Totals, command::Hello},
    };

    fn link(id: &str, standby: bool, connections: usize) -> Link {
        numbered(0, id, standby, connections)
    }

    fn numbered(number: u64, id: &str, standby: bool, connections: usize) -> Link {
        let link = Link::new(LinkId(number), Hello { id: id.into(), standby, window: 1, ..Hello::default() }, 0);
        (0..connections).for_each(|_| link.add_connection());
        link
    }

    fn chosen(links: &[Link], rotation: usize) -> Option<&str> {
        choose(links.iter(), rotation).map(|link| link.hello().id.as_str())
    }

    #[test]
    fn the_responsive_worker_with_the_fewest_connections_is_chosen() {
        let links = [link("a", false, 2), link("b", false, 1), link("c", false, 1)];
        assert_eq!([chosen(&links, 0), chosen(&links, 2)], [Some("b"), Some("c")]);
        links[1].silence().set_silent(true);
        links[2].duty().set_stopping();
        assert_eq!(chosen(&links, 0), Some("a"));
    }

    #[test]
    fn a_worker_gets_only_an_equal_share_of_new_clients_until_it_has_admitted_one() {
        let links = [(0, 900), (1, 900), (2, 0)].map(|(id, load)| numbered(id, "a", false, load));
        links[..2].iter().for_each(|link| link.admissions().note_admitted(&Totals::default()));
        let take = |_: &u32| {
            let id = choose(links.iter(), 0).unwrap().id();
            note_choice(links.iter(), id);
            id == LinkId(2)
        };
        assert_eq!((0..30).filter(take).count(), 10);
        links[2].admissions().note_admitted(&Totals::default());
        assert_eq!((0..30).filter(take).count(), 30);
    }

    #[test]
    fn a_standby_is_chosen_only_when_no_other_worker_is_left() {
        let links = [link("c", true, 0), link("b", true, 5), link("a", false, 9)];
        links[2].silence().set_silent(true);
        assert_eq!(chosen(&links, 0), Some("a"));
        links[2].end(WorkerLinkEnd::Closed, "");
        assert_eq!([chosen(&links, 0), chosen(&links, 1)], [Some("b"); 2]);
        assert_eq!(chosen(&links[2..], 0), None);
    }
}
