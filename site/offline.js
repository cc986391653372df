// The search runs in a worker. A browser loads no worker from a file, but it does from a blob. build.py inserts the source.
if (location.protocol === "file:") {
  const source = URL.createObjectURL(new Blob([WORKER_SOURCE], {type: "text/javascript"}));
  window.Worker = class extends Worker {
    constructor() {
      super(source);
    }
  };
}
