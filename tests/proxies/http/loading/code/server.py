"""A Flask application whose import goes as FAULT says. gunicorn listens before it imports it."""

import os
import time

from flask import Flask, request

FAULT = os.environ["FAULT"]
time.sleep({"fails-late": 9, "hangs": 1e6, "slow": 20}.get(FAULT, 0))
if FAULT == "fails-late":
    raise ImportError("no module named settings")

app = Flask(__name__)


@app.route("/", methods=["GET", "POST"])
def index() -> tuple[dict[str, object], int]:
    status = 500 if FAULT == "errors" else 200
    return {"app": FAULT or "good", "bytes": len(request.get_data())}, status
