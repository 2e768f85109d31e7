// The build starts here, so that all other modules find `console`. A project rarely needs to change this file.
import { endBuild } from "./console.js";

export * from "./component.js";

endBuild();
