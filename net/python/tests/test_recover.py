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
