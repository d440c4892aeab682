"""Runs examples/recover.py against given outcomes. tools/checks/trials/wallet.py runs it against real nodes."""

import io
import json
import runpy
import sqlite3
import unittest
from contextlib import redirect_stdout, suppress
from pathlib import Path
from unittest.mock import Mock, patch

SCRIPT = str(Path(__file__).absolute().parents[1] / "examples/recover.py")


class Recovery(unittest.TestCase):
    def test_a_canceled_transfer_gets_a_new_id_and_an_undecided_one_keeps_its_id(self):
        """Regression: a cancelled id was sent for ever, so a withdrawal that was paid out was never debited."""
        db = sqlite3.connect(":memory:")
        self.addCleanup(db.close)
        db.executescript("""
            CREATE TABLE cursor AS SELECT 'S' session, 1 booked;
            CREATE TABLE transfers AS SELECT 1 number, 1 payer, NULL payee, '5' amount, 'USD' asset, 'applied' outcome;
            CREATE TABLE lost AS SELECT 1 number, NULL id, NULL result""")
        for outcome, id in ("unconfirmed", 7), ("unknown", 7), ("canceled", 7), ("applied", 8), ("applied", 8):
            replies = [{"session_name": "S"}, [{"last_transfer_id": "0"}], {"transfer": outcome}]
            admin = Mock(side_effect=[Mock(stdout=json.dumps(reply)) for reply in replies])
            with (patch("sqlite3.connect", return_value=db), patch("subprocess.run", admin),
                  patch("sys.argv", [SCRIPT, "apply", "7"]), redirect_stdout(io.StringIO()), suppress(SystemExit)):
                runpy.run_path(SCRIPT)
            self.assertEqual(admin.call_args.args[0][3:], ["withdraw", "1", "5", "USD", "--id", str(id)])

    def test_a_deposit_whose_firm_or_asset_was_lost_is_outstanding_until_it_is_settled(self):
        """Regression: a promotion lost a sign-up, its deposit was refused for good, and nothing was outstanding."""
        for outcome, is_outstanding in ("unknown_firm", True), ("unknown_asset", True), ("settled", False):
            db = sqlite3.connect(":memory:")
            self.addCleanup(db.close)
            db.executescript(f"""
                CREATE TABLE cursor AS SELECT 'S' session, 1 booked;
                CREATE TABLE transfers AS SELECT 1 number, NULL payer, 3 payee, '5' amount, 'USD' asset, '{outcome}' outcome;
                CREATE TABLE lost (number, id, result)""")
            with (patch("sqlite3.connect", return_value=db), redirect_stdout(io.StringIO()) as output,
                  patch("subprocess.run", return_value=Mock(stdout='{"session_name": "S"}')), patch("sys.exit") as fail):
                for words in ["list"], ["apply", "7"]:
                    with patch("sys.argv", [SCRIPT, *words]):
                        runpy.run_path(SCRIPT)
            self.assertEqual(output.getvalue().count("1: deposit 3 5 USD"), 2 * is_outstanding)
            self.assertEqual("nothing is outstanding" in output.getvalue(), not is_outstanding)
            self.assertEqual(fail.called, is_outstanding)
