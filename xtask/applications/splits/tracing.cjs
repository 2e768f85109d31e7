// OpenTelemetry for the shop in Node.js. At SIGINT, a process writes its spans to TRACE_FILE.
const fs = require("node:fs");
const { trace } = require("@opentelemetry/api");
const { registerInstrumentations } = require("@opentelemetry/instrumentation");
const { ExpressInstrumentation } = require("@opentelemetry/instrumentation-express");
const { HttpInstrumentation } = require("@opentelemetry/instrumentation-http");
const { UndiciInstrumentation } = require("@opentelemetry/instrumentation-undici");
const { JsonTraceSerializer } = require("@opentelemetry/otlp-transformer");
const { defaultResource, detectResources, envDetector } = require("@opentelemetry/resources");
const sdk = require("@opentelemetry/sdk-trace-node");

const exporter = new sdk.InMemorySpanExporter();
const processor = new sdk.BatchSpanProcessor(exporter);
new sdk.NodeTracerProvider({
  resource: defaultResource().merge(detectResources({ detectors: [envDetector] })),
  spanProcessors: [processor],
}).register();
registerInstrumentations({
  instrumentations: [new HttpInstrumentation(), new ExpressInstrumentation(), new UndiciInstrumentation()],
});

// Gives each function a span that names its module.
exports.markModule = (functions, module) => {
  for (const [name, original] of Object.entries(functions)) {
    const run = async (span, args) => {
      try {
        return await original(...args);
      } finally {
        span.end();
      }
    };
    functions[name] = (...args) => trace.getTracer("shop").startActiveSpan(name, { attributes: { module } }, (span) => run(span, args));
  }
};

process.on("SIGINT", async () => {
  await processor.forceFlush();
  fs.writeFileSync(process.env.TRACE_FILE, JsonTraceSerializer.serializeRequest(exporter.getFinishedSpans()));
  process.exit();
});
