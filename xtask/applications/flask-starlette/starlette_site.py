"""What ordinary Starlette applications do."""

import asyncio
import contextlib
import hashlib
from collections.abc import AsyncIterator
from pathlib import Path

from starlette.applications import Starlette
from starlette.middleware import Middleware
from starlette.middleware.base import BaseHTTPMiddleware, RequestResponseEndpoint
from starlette.requests import Request
from starlette.responses import JSONResponse, PlainTextResponse, Response, StreamingResponse
from starlette.routing import Mount, Route
from starlette.staticfiles import StaticFiles
from starlette.templating import Jinja2Templates

HERE = Path(__file__).parent
templates = Jinja2Templates(HERE / "templates")


@contextlib.asynccontextmanager
async def lifespan(app: Starlette) -> AsyncIterator[dict[str, str]]:
    await asyncio.sleep(0.001)
    yield {"phase": "started"}


async def add_phase(request: Request, call_next: RequestResponseEndpoint) -> Response:
    response = await call_next(request)
    response.headers["x-phase"] = request.state.phase
    return response


def page(request: Request) -> Response:
    return templates.TemplateResponse(request, "page.html", {"name": request.query_params["name"]})


async def client(request: Request) -> Response:
    return JSONResponse([request.client and request.client.host, request.url.scheme])


async def upload(request: Request) -> Response:
    async with request.form() as form:
        file = form["file"]
        assert not isinstance(file, str)
        return PlainTextResponse(hashlib.sha256(await file.read()).hexdigest())


async def events(request: Request) -> Response:
    async def beats() -> AsyncIterator[str]:
        yield "data: 1\n\n"
        await asyncio.sleep(float(request.query_params["pause"]))
        yield "data: 2\n\n"

    return StreamingResponse(beats(), media_type="text/event-stream", headers={"Connection": "keep-alive"})


app = Starlette(
    routes=[
        *(Route(f"/{view.__name__}", view, methods=["GET", "POST"]) for view in (page, client, upload, events)),
        Mount("/static", StaticFiles(directory=HERE / "static")),
    ],
    middleware=[Middleware(BaseHTTPMiddleware, add_phase)],
    lifespan=lifespan,
)
