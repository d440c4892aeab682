//! Moves the random flow to prices around zero, so that every order mix also runs with signed prices.

use super::*;

/// The flow's prices are 1,000 to 1,040 ticks. This one becomes zero.
const ZERO_TICKS: i64 = 1_017;
/// Values of `price_min`, in ticks: far below the flow's prices, among them, and zero.
pub const FLOORS: [i32; 4] = [-2_000, -2_000, -8, 0];

/// Shifts a price of the flow. Others, such as market and random values, stay.
fn shifted(price: i64) -> i64 {
    let is_near = |tick: &i64| (990 * tick..1_050 * tick).contains(&price);
    let tick = [100, 5].into_iter().find(is_near);
    price - tick.map_or(0, |tick| ZERO_TICKS * tick)
}

/// The command for a venue whose instruments have a `price_min` of `floor` ticks.
pub fn around_zero(command: &Command, floor: i32) -> Command {
    let mut command = command.clone();
    // An invalid collar stays in percent, to be refused.
    let ticks = |value: &mut Vec<u8>| {
        let width = u32::from_le_bytes(value[..].try_into().ok()?);
        (width <= 120).then(|| *value = (width / 10).to_le_bytes().to_vec())
    };
    for (tag, _, value) in &mut command.parts {
        match PartTag(*tag) {
            PartTag::STOP_PRICE if value.len() == 8 => {
                let price = i64::from_le_bytes(value[..].try_into().unwrap());
                *value = shifted(price).to_le_bytes().to_vec();
            }
            PartTag::TICK_BAND if value.len() == 8 => {
                let from = u32::from_le_bytes(value[..4].try_into().unwrap());
                value[..4].copy_from_slice(&(from % 99_700).to_le_bytes());
            }
            PartTag::STATIC_COLLAR if ticks(value).is_some() => *tag = PartTag::STATIC_COLLAR_TICKS.0,
            PartTag::DYNAMIC_COLLAR if ticks(value).is_some() => *tag = PartTag::DYNAMIC_COLLAR_TICKS.0,
            _ => {}
        }
    }
    match &mut command.request {
        Request::EnterOrder(body) => body.price = shifted(body.price),
        Request::ReplaceOrder(body) => body.price = shifted(body.price),
        Request::SetReferencePrice(body) => body.price = shifted(body.price),
        Request::DefineInstrument(body) => {
            let price_min = floor.wrapping_mul(body.tick_size.cast_signed());
            return command.option(PartTag::PRICE_MIN, price_min.to_le_bytes());
        }
        _ => {}
    }
    command
}
