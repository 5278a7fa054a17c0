//! Assigns members to rooms, either evenly or with Zipf-distributed room sizes.
//!
//! A member's room depends only on its index, and any prefix of the members has nearly the same distribution as all.

use super::behavior::spread;

/// The assignment of members to rooms.
#[derive(Clone, Debug)]
pub(crate) struct Rooms {
    count: u32,
    /// Cumulative share of the members up to each room; empty if all rooms have the same size.
    ends: Vec<f64>,
}

impl Rooms {
    /// Creates `count` rooms. The n-th largest has 1/n^`exponent` of the members of the largest; 0 gives equal sizes.
    pub(crate) fn new(count: u32, exponent: f64) -> Rooms {
        let count = count.max(1);
        if exponent <= 0.0 {
            return Rooms { count, ends: Vec::new() };
        }
        let weights: Vec<f64> = (1..=count).map(|rank| f64::from(rank).powf(-exponent)).collect();
        let total: f64 = weights.iter().sum();
        let ends = weights.iter().scan(0.0, |sum, weight| {
            *sum += weight / total;
            Some(*sum)
        });
        Rooms { count, ends: ends.collect() }
    }

    /// The room of the member at position `index`.
    pub(crate) fn of(&self, index: u32) -> u32 {
        if self.ends.is_empty() {
            return index % self.count;
        }
        let point = spread(index);
        let room = self.ends.partition_point(|end| *end <= point);
        u32::try_from(room).unwrap_or(0).min(self.count - 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sizes(rooms: &Rooms, members: u32) -> Vec<u32> {
        let mut sizes = vec![0; rooms.count as usize];
        (0..members).for_each(|member| sizes[rooms.of(member) as usize] += 1);
        sizes
    }

    #[test]
    fn without_an_exponent_all_rooms_have_the_same_size() {
        assert_eq!(sizes(&Rooms::new(4, 0.0), 40), [10; 4]);
    }

    #[test]
    fn with_exponent_one_room_size_is_inverse_to_rank() {
        let sizes = sizes(&Rooms::new(100, 1.0), 10_000);
        assert_eq!(sizes.iter().sum::<u32>(), 10_000);
        for rank in [2_u32, 5, 10] {
            let wanted = sizes[0] / rank;
            let got = sizes[rank as usize - 1];
            assert!(got.abs_diff(wanted) <= 1 + wanted / 20, "room {rank} has {got}, not {wanted}");
        }
    }

    #[test]
    fn a_prefix_of_the_members_has_the_same_distribution() {
        let rooms = Rooms::new(10, 1.0);
        let (few, many) = (sizes(&rooms, 300), sizes(&rooms, 30_000));
        for (few, many) in few.iter().zip(many) {
            assert!((*few * 100).abs_diff(many) <= 300, "{few} of 300, {many} of 30,000");
        }
    }
}
