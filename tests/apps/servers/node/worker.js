const timer = setInterval(() => {}, 1000);
process.on("SIGTERM", () => clearInterval(timer));
process.on("exit", () => console.log("worker stopped"));
console.log("worker started");
