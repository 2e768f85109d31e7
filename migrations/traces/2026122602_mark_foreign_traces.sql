-- Foreign services keep their own names in `words`, which earlier versions would report as damaged.

-- 1 if the trace has a span of another program. The edges of foreign services are computed from these traces.
ALTER TABLE traces ADD COLUMN has_foreign INTEGER NOT NULL DEFAULT 0;
-- Only Cleave's own spans have a placement.
UPDATE traces SET has_foreign = 1 WHERE placement IS NULL;
CREATE INDEX traces_foreign ON traces (start_at) WHERE has_foreign = 1;

-- When spans arrived long after their end, as in an import; otherwise 0. The age of the trace counts from then.
ALTER TABLE traces ADD COLUMN received_at INTEGER NOT NULL DEFAULT 0;
