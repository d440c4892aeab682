//! The fee of an execution, as OUCH and drop copy report it.

use crate::Field;
use lockstep_record::Amount;

/// What one side of a trade on a funded instrument paid.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Fee {
    /// The quote currency, except for a buy in an instrument without `quote_fee_max`; padded right with spaces.
    pub asset: [u8; 8],
    /// It may be 0.
    pub amount: Amount,
}

impl Field for Fee {
    const WIDTH: usize = 8 + Amount::WIDTH;

    fn read(bytes: &[u8]) -> Self {
        Self { asset: Field::read(&bytes[..8]), amount: Field::read(&bytes[8..]) }
    }

    fn write(self, out: &mut [u8]) {
        Field::write(self.asset, &mut out[..8]);
        self.amount.write(&mut out[8..]);
    }
}
