//! Compares the scheduler with running all operations in the order of issue, on a model of a few clients and rooms.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;

use super::*;

const CLIENTS: u32 = 4;
const ROOMS: u8 = 3;

#[derive(Clone, Copy, Debug)]
enum Action {
    Write(u32),
    Join(u32, u8),
    Leave(u32, u8),
    Broadcast { room: u8, except: Option<u8> },
    BulkJoin { from: u8, to: u8 },
    BulkLeave { of: u8, from: u8 },
}

#[derive(Clone, Copy, Debug)]
struct Operation {
    number: usize,
    action: Action,
    ready_at: usize,
}

#[derive(Debug, Default, PartialEq)]
struct Model {
    members: BTreeSet<(u8, u32)>,
    received: BTreeMap<u32, Vec<usize>>,
    time: usize,
}

fn key(client: u32) -> ConnKey {
    ConnKey { index: client, serial: 0 }
}

fn room_key(room: u8) -> RoomKey {
    RoomKey::new("/", &room.to_string())
}

impl Model {
    fn members(&self, room: u8) -> Vec<u32> {
        self.members.iter().filter(|(of, _)| *of == room).map(|(_, client)| *client).collect()
    }

    fn run(&mut self, Operation { number, action, .. }: Operation) {
        match action {
            Action::Write(client) => self.received.entry(client).or_default().push(number),
            Action::Join(client, room) => _ = self.members.insert((room, client)),
            Action::Leave(client, room) => _ = self.members.remove(&(room, client)),
            Action::Broadcast { room, except } => {
                for client in self.members(room) {
                    if except.is_none_or(|except| !self.members.contains(&(except, client))) {
                        self.received.entry(client).or_default().push(number);
                    }
                }
            }
            Action::BulkJoin { from, to } => self.members.extend(self.members(from).into_iter().map(|it| (to, it))),
            Action::BulkLeave { of, from } => {
                self.members(of).into_iter().for_each(|it| _ = self.members.remove(&(from, it)));
            }
        }
    }

    fn run_new(&mut self, scheduler: &mut Scheduler<Operation>) {
        while let Some(operation) = scheduler.pop(self) {
            self.run(operation);
        }
    }

    fn run_waiting(&mut self, scheduler: &mut Scheduler<Operation>) {
        while let Some(operation) = scheduler.pop_oldest(self) {
            self.run(operation);
        }
        scheduler.retry();
        self.run_new(scheduler);
    }
}

impl World<Operation> for Model {
    fn footprint(&self, operation: &Operation) -> Footprint {
        let (none, one) = (Footprint::default(), |room| vec![room_key(room)]);
        match operation.action {
            Action::Write(client) => Footprint { connection: Some(key(client)), ..none },
            Action::Join(client, room) | Action::Leave(client, room) => {
                Footprint { connection: Some(key(client)), changes: one(room), ..none }
            }
            Action::Broadcast { room, except } => {
                Footprint { audience: one(room), reads: except.map(one).unwrap_or_default(), ..none }
            }
            Action::BulkJoin { from: selected, to: changed } | Action::BulkLeave { of: selected, from: changed } => {
                Footprint { audience: one(selected), changes: one(changed), ..none }
            }
        }
    }

    fn is_ready(&self, operation: &Operation) -> bool {
        operation.ready_at <= self.time
    }

    fn any_member(&self, room: &RoomKey, test: &mut dyn FnMut(ConnKey) -> bool) -> bool {
        self.members(room.room().parse().unwrap()).into_iter().map(key).any(test)
    }
}

fn action() -> impl Strategy<Value = Action> {
    prop_oneof![
        2 => (0..CLIENTS).prop_map(Action::Write),
        3 => (0..CLIENTS, 0..ROOMS).prop_map(|(client, room)| Action::Join(client, room)),
        2 => (0..CLIENTS, 0..ROOMS).prop_map(|(client, room)| Action::Leave(client, room)),
        4 => (0..ROOMS, prop::option::of(0..ROOMS)).prop_map(|(room, except)| Action::Broadcast { room, except }),
        1 => (0..ROOMS, 0..ROOMS).prop_map(|(from, to)| Action::BulkJoin { from, to }),
        1 => (0..ROOMS, 0..ROOMS).prop_map(|(of, from)| Action::BulkLeave { of, from }),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2_000))]

    #[test]
    fn every_client_observes_the_order_of_issue(
        steps in prop::collection::vec((action(), prop::option::weighted(0.2, 1..12_usize), any::<bool>()), 0..40),
    ) {
        let (mut expected, mut model, mut scheduler) = (Model::default(), Model::default(), Scheduler::default());
        for (number, (action, delay, retry)) in steps.into_iter().enumerate() {
            let operation = Operation { number, action, ready_at: number + delay.unwrap_or(0) };
            expected.run(operation);
            model.time = number;
            scheduler.push(operation);
            model.run_new(&mut scheduler);
            if retry {
                model.run_waiting(&mut scheduler);
            }
        }
        (model.time, expected.time) = (usize::MAX, usize::MAX);
        model.run_waiting(&mut scheduler);
        prop_assert!(scheduler.is_empty());
        prop_assert_eq!(model, expected);
    }
}

#[test]
fn a_waiting_broadcast_holds_up_only_its_members() {
    let (mut model, mut scheduler) =
        (Model { members: [(0, 0), (1, 1)].into(), ..Model::default() }, Scheduler::default());
    let actions = [
        Action::Broadcast { room: 0, except: None },
        Action::Write(0),
        Action::Write(1),
        Action::Broadcast { room: 1, except: None },
    ];
    for (number, action) in actions.into_iter().enumerate() {
        scheduler.push(Operation { number, action, ready_at: usize::from(number == 0) });
    }
    model.run_new(&mut scheduler);
    assert_eq!(model.received, [(1, vec![2, 3])].into());
    model.time = 1;
    model.run_waiting(&mut scheduler);
    assert_eq!(model.received[&0], [0, 1]);
}
