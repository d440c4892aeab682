"""Usage: LOCKSTEP_PASSWORD=... python3 backend.py, in the directory of a new venue."""

import asyncio
import os
import subprocess

from lockstep_client import Orders, Transfer, TransferRequest, Wallet

PASSWORD = os.environ["LOCKSTEP_PASSWORD"]

async def sign_up(firm_id: int, code: str) -> None:
    command = ["lockstep", "admin", "define", "firm", "--id", str(firm_id), "--code", code]
    await asyncio.to_thread(subprocess.check_output, command)

async def transfer(wallet: Wallet, request: TransferRequest) -> str:
    await wallet.send([request])
    while True:
        message = await anext(wallet)
        if isinstance(message, Transfer) and wallet.is_outcome(message) and message.id == request.number:
            request.check(message)
            return message.outcome

async def main() -> None:
    await sign_up(101, "ANN")
    await sign_up(102, "BOB")
    wallet = Wallet("data/admin.sock", "127.0.0.1:9200", "WALLET", PASSWORD, series=2, durability="disk")
    orders = Orders("127.0.0.1:9001", "BACK01", PASSWORD, ["BTC-USD"])
    async with wallet, orders:
        print("deposit", await transfer(wallet, TransferRequest(1, None, 101, "2000", "USD")))
        print("deposit", await transfer(wallet, TransferRequest(2, None, 102, "0.01", "BTC")))

        orders.enter("sell", "0.01", "BTC-USD", "100000", firm="BOB")
        orders.enter("buy", "0.01", "BTC-USD", "100000", firm="ANN")
        async for event in orders:
            if event.kind == "rejected":
                raise RuntimeError(event.reject_text)
            if event.kind == "executed" and event.firm == "ANN":
                print("ANN bought", event.quantity, "at", event.price)
                break

        for asset, balance in (await orders.balances(firm="ANN")).items():
            print("ANN has", balance.available, asset)

        # Pay out only if the outcome is "applied".
        print("withdrawal", await transfer(wallet, TransferRequest(3, 101, None, "0.01", "BTC")))

asyncio.run(main())
