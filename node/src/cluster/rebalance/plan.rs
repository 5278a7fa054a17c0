//! Plans a rebalance: which nodes have too many connections, and how many each may shed.
//!
//! Invariants:
//! - By default no node sheds below the mean. With a limit, all nodes together shed no more than the limit.
//! - A node within 10 % of the mean sheds nothing.
//! - No plan is made unless every member is alive and has reported its connection count.

use crate::api::MemberState;

/// A node is overloaded when its connections exceed this percentage of the mean.
const BAND_PERCENT: u64 = 110;

/// The state and connection count of a cluster member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct MemberLoad {
    pub(crate) name: String,
    pub(crate) state: MemberState,
    /// Open connections, or `None` if the member did not report them.
    pub(crate) connections: Option<u64>,
}

/// The number of connections that each node may shed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Plan {
    /// The mean number of connections per node, rounded up.
    pub(crate) mean: u64,
    /// A node with at most this many connections is not overloaded.
    pub(crate) target: u64,
    /// The most connections that each member may shed, in input order.
    pub(crate) limits: Vec<u64>,
}

/// Divides `limit` among the overloaded nodes in proportion to their excess. Without a limit, each sheds its excess
/// over the mean.
///
/// # Errors
/// The reason why no plan can be made.
pub(crate) fn plan(members: &[MemberLoad], limit: Option<u64>) -> Result<Plan, String> {
    if members.len() < 2 {
        return Err("there is no other node to move connections to".to_owned());
    }
    if let Some(MemberLoad { name, state, .. }) = members.iter().find(|member| member.state != MemberState::Alive) {
        return Err(format!(
            "{name} is {}: its clients will move anyway; try again when it has left or recovered",
            state.as_str()
        ));
    }
    let mut total = 0;
    for MemberLoad { name, connections, .. } in members {
        total += connections.ok_or_else(|| format!("{name} did not say how many connections it has"))?;
    }
    let count = members.len() as u64;
    let mean = total.div_ceil(count);
    let target = mean.max(total.saturating_mul(BAND_PERCENT) / (100 * count));
    let has = |member: &MemberLoad| member.connections.unwrap_or(0);
    let above = |member: &MemberLoad| if has(member) > target { has(member) - mean } else { 0 };
    let excess: u64 = members.iter().map(above).sum();
    let share = |member: &MemberLoad| match limit {
        // `limit` may exceed the total excess, which helps when disconnected clients reconnect to the same node. A node
        // still stops disconnecting once it is at or below the target.
        Some(limit) if excess > 0 => u128::from(limit) * u128::from(above(member)) / u128::from(excess),
        Some(_) | None => u128::from(above(member)),
    };
    let limits = members.iter().map(|member| u64::try_from(share(member)).unwrap_or(u64::MAX)).collect();
    Ok(Plan { mean, target, limits })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn members(connections: &[u64]) -> Vec<MemberLoad> {
        let member = |(n, connections): (usize, &u64)| MemberLoad {
            name: format!("gw-{n}"),
            state: MemberState::Alive,
            connections: Some(*connections),
        };
        connections.iter().enumerate().map(member).collect()
    }

    #[test]
    fn only_overloaded_nodes_shed_their_excess_over_the_mean() {
        let plan = plan(&members(&[400, 400, 400, 0]), None).unwrap();
        assert_eq!(plan, Plan { mean: 300, target: 330, limits: vec![100, 100, 100, 0] });
        let plan = super::plan(&members(&[320, 500, 80]), None).unwrap();
        assert_eq!((plan.target, plan.limits), (330, vec![0, 200, 0]), "320 is within the band");
    }

    #[test]
    fn the_plan_stays_within_the_limit() {
        for limit in [1, 7, 60, 299, 300, 500] {
            let plan = plan(&members(&[500, 400, 300, 0]), Some(limit)).unwrap();
            assert!(plan.limits.iter().sum::<u64>() <= limit, "{limit}: {plan:?}");
        }
        assert_eq!(plan(&members(&[600, 0, 0]), Some(60)).unwrap().limits, [60, 0, 0]);
    }

    #[test]
    fn a_balanced_cluster_sheds_nothing() {
        for even in [&[300, 301, 299][..], &[330, 270, 300], &[1, 0], &[1, 1, 0], &[0, 0, 0]] {
            let plan = plan(&members(even), Some(1_000)).unwrap();
            assert!(plan.limits.iter().all(|limit| *limit == 0), "{even:?}: {plan:?}");
        }
    }

    #[test]
    fn planning_needs_two_live_nodes_and_all_connection_counts() {
        let why = |members: &[MemberLoad]| plan(members, None).unwrap_err();
        assert_eq!(why(&members(&[9])), "there is no other node to move connections to");
        let mut some = members(&[9, 0, 0]);
        some[2].state = MemberState::Draining;
        assert!(why(&some).starts_with("gw-2 is draining"));
        let mut some = members(&[9, 0, 0]);
        some[1].connections = None;
        assert_eq!(why(&some), "gw-1 did not say how many connections it has");
    }
}
