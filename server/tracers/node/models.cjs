//! Reports in which file the model of each table is defined, for Sequelize and TypeORM.
"use strict";
const { guarded, intercept, locate, logOnce } = require("./project.cjs");
const { callerFiles } = require("./stack.cjs");

const STACK_FRAMES = 20;

// The names of the models, and where they are defined.
const classes = new Set();
const files = new Set();

const callingFile = () => callerFiles(STACK_FRAMES).map(locate).find(Boolean);

// The name of a method begins with its class. Sequelize also takes the accessors of a column as plain functions.
/** @param {string} name @param {string | undefined} file */
const isModelMethod = (name, file) =>
  name.includes(".") ? classes.has(name.split(".")[0].toLowerCase()) : (name === "get" || name === "set") && files.has(file);

/** @param {unknown} table @param {{name?: string}} model @param {ReturnType<typeof locate>} place */
function report(table, model, place) {
  // Sequelize renames a class after its model, which is often in lower case.
  classes.add(String(model?.name).toLowerCase());
  if (place) files.add(place.file);
  if (place && typeof table === "string") logOnce({ model: { table, ...place } });
}

/** @param {any} Model */
function hookSequelize(Model) {
  intercept(Model, "init", (init, model, args) => {
    const result = init.apply(model, args);
    guarded(() => report(model.tableName, model, callingFile()));
    return result;
  });
}

// TypeORM names the tables when it connects, long after the entities were declared.
/** @type {WeakMap<object, ReturnType<typeof locate>>} */
const entities = new WeakMap();

/** @param {any} exports */
function hookEntityDecorator(exports) {
  intercept(exports, "Entity", (entity, self, args) => {
    const decorate = entity.apply(self, args);
    const place = guarded(callingFile);
    return (/** @type {Function} */ target) => {
      entities.set(target, place);
      return decorate(target);
    };
  });
}

/** @param {any} EntityMetadata */
function hookEntityMetadata(EntityMetadata) {
  intercept(EntityMetadata.prototype, "build", (build, metadata, args) => {
    const result = build.apply(metadata, args);
    report(metadata.tableName, metadata.target, entities.get(metadata.target));
    return result;
  });
}

module.exports = { hookSequelize, hookEntityDecorator, hookEntityMetadata, isModelMethod };
