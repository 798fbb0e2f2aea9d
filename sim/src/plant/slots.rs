//! Planted bugs in a node's replies about its slots. The section "Terms" of `docs/internals/slots.md` defines
//! *configuration* and *full*.

use shard_cache_proto::peer::{ExchangeSlotsRequest, ExchangeSlotsResponse};

use super::PlantedBug;

/// Applies the planted bug to a node's response to `ExchangeSlots`, the call by which a peer asks for the node's state
/// of slots.
pub(crate) fn tamper(
    plant: PlantedBug,
    request: &ExchangeSlotsRequest,
    response: &mut ExchangeSlotsResponse,
) {
    match plant {
        PlantedBug::PullUnsealed => unseal(request, response),
        PlantedBug::SettledEarly => {
            for reply in &mut response.replies {
                reply.settled |= reply.full;
            }
        }
        PlantedBug::NoSuccessors => {
            for reply in &mut response.replies {
                reply.former_boots.clear();
            }
        }
        PlantedBug::HandoffIgnored => {
            for reply in &mut response.replies {
                (reply.top, reply.complete) = (0, 0);
            }
        }
        PlantedBug::SuccessorIsFull => {
            for reply in &mut response.replies {
                reply.full |= !reply.former_boots.is_empty();
            }
        }
        _ => {}
    }
}

/// Implements the bug `PullUnsealed`. If the node has declined a pull, changes its reply to claim that the node is in
/// the requested configuration and is not full in it.
fn unseal(request: &ExchangeSlotsRequest, response: &mut ExchangeSlotsResponse) {
    let pulls = request.questions.iter().filter(|question| question.pull);
    for question in pulls {
        let replies = &mut response.replies;
        let reply = replies.iter_mut().find(|reply| reply.slot == question.slot);
        let Some(reply) = reply.filter(|reply| !reply.answered && reply.configuration > 0) else {
            continue;
        };
        let place = usize::try_from(question.configuration).ok();
        let asked = place.and_then(|place| request.configurations.get(place.checked_sub(1)?));
        let Some(asked) = asked else { continue };
        response.configurations.push(asked.clone());
        reply.configuration = u32::try_from(response.configurations.len()).unwrap_or(u32::MAX);
        reply.answered = true;
        reply.full = false;
    }
}
