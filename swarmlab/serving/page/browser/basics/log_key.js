// The key with which the server shows log lines. The tab stores it, so it outlasts a reload.

/** @param {string} key */
export const storeLogKey = (key) => sessionStorage.setItem("key", key);

export const readLogKey = () => sessionStorage.getItem("key");
